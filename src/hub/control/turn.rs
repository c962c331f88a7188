//! One term as the leader: the controllers and the desk, as long as this process leads.
//!
//! Owns: messages between the two. A term begins right after the leader's key was written, and knows only the store:
//! every cluster has a new grace period, and no free room before its agent has reported it. It is dropped as a whole
//! when this process is no longer the leader. Must never: outlive that, or be started under a key that it did not
//! write.

use std::sync::Arc;

use super::{Controller, Settings, inquiry::Inquiry, lanes::unchanged};
use crate::{
    flow::{eligibility::question::Ask, rollout::MetricOutcome},
    hub::{
        desk::{
            Unanswered,
            leader::{self, Desk, Line},
        },
        feed::Feed,
        metrics::FleetFigures,
        prometheus::Measurement,
    },
    model::{Now, plugin::Judgements},
    store::{Entry, Error, Key, Operation, Outcome, Revision, Transaction},
    wire::{FromDesk, Question},
};

/// Key of the leader, compared in every transaction of the controllers.
pub const LEADER: &str = "/hanse/internal/leader";

#[derive(Debug)]
pub enum Event {
    /// Changes in the store, in order.
    Store(Feed),
    /// The answer to [`Effect::Commit`].
    Done { id: u64, outcome: Result<Outcome, Error> },
    /// The answer to [`Effect::Ask`].
    Answered { id: u64, answer: Result<Judgements, String> },
    /// The answer to [`Effect::Measure`].
    Measured { id: u64, outcome: MetricOutcome },
    /// An event on a line, and its time. Only after [`Turn::is_ready`]: before that it would be lost.
    Desk { heard: Now, event: leader::Event },
    /// The time of [`Turn::deadline`]; harmless at any other.
    Tick,
}

#[derive(Debug, Clone, PartialEq)]
pub enum Effect {
    Commit {
        id: u64,
        transaction: Transaction,
    },
    Ask {
        id: u64,
        ask: Arc<Ask>,
    },
    Measure {
        id: u64,
        measurement: Box<Measurement>,
    },
    Compact(Revision),
    Tell(Line, FromDesk),
    Fault(String),
    PlacementFault(String),
    /// Another process is the leader: the term is over.
    StepDown,
}

pub struct Turn {
    controller: Controller,
    desk: Desk,
    settled: u64,
}

impl Turn {
    /// `leader` is the leader's key as this process wrote it.
    pub fn new(settings: &Settings, leader: (Key, Revision)) -> Self {
        let settings = Settings { leader: Some(leader), ..settings.clone() };
        Self { controller: Controller::new(settings), desk: Desk::default(), settled: 0 }
    }

    pub fn is_ready(&self) -> bool {
        self.controller.is_ready()
    }

    pub fn deadline(&self) -> u64 {
        self.controller.deadline().map_or(self.desk.deadline(), |at| at.min(self.desk.deadline()))
    }

    pub fn step(&mut self, now: Now, event: Event) -> Vec<Effect> {
        let mut effects = Vec::new();
        match event {
            Event::Store(feed) => self.control(now, super::Event::Store(feed), &mut effects),
            Event::Done { id, outcome } => self.control(now, super::Event::Done { id, outcome }, &mut effects),
            Event::Answered { id, answer } => self.control(now, super::Event::Answered { id, answer }, &mut effects),
            Event::Measured { id, outcome } => self.control(now, super::Event::Measured { id, outcome }, &mut effects),
            Event::Desk { heard, event } => self.desk(now, heard, event, &mut effects),
            Event::Tick => {
                self.desk(now, now, leader::Event::Tick, &mut effects);
                self.control(now, super::Event::Tick, &mut effects);
            }
        }
        let settled = self.controller.settled();
        if std::mem::replace(&mut self.settled, settled) != settled {
            self.desk(now, now, leader::Event::Settled(settled), &mut effects);
        }
        effects
    }

    /// Copies the current inputs of an answer. Changes nothing.
    pub fn inquire(&mut self, now: Now, question: &Question) -> Result<Inquiry, Unanswered> {
        self.controller.inquire(now, question)
    }

    /// The state of the fleet, for `/metrics`.
    pub fn figures(&mut self, now: Now) -> FleetFigures {
        self.controller.figures(now)
    }

    fn desk(&mut self, now: Now, heard: Now, event: leader::Event, effects: &mut Vec<Effect>) {
        for effect in self.desk.step(heard, event) {
            match effect {
                leader::Effect::Tell(line, told) => effects.push(Effect::Tell(line, told)),
                leader::Effect::HandOn(from) => self.control(now, super::Event::Agent(from), effects),
                leader::Effect::Note(note) => self.control(now, super::Event::Note(note), effects),
            }
        }
    }

    fn control(&mut self, now: Now, event: super::Event, effects: &mut Vec<Effect>) {
        for effect in self.controller.step(now, event) {
            match effect {
                super::Effect::Commit { id, transaction } => effects.push(Effect::Commit { id, transaction }),
                super::Effect::Ask { id, ask } => effects.push(Effect::Ask { id, ask }),
                super::Effect::Measure { id, measurement } => effects.push(Effect::Measure { id, measurement }),
                super::Effect::Compact(revision) => effects.push(Effect::Compact(revision)),
                super::Effect::Fault(fault) => effects.push(Effect::Fault(fault)),
                super::Effect::PlacementFault(fault) => effects.push(Effect::PlacementFault(fault)),
                super::Effect::StepDown => effects.push(Effect::StepDown),
                super::Effect::Preflight { cluster, preflight } => {
                    self.desk(now, now, leader::Event::Preflight(cluster, preflight), effects);
                }
                super::Effect::Survivals(results) => self.desk(now, now, leader::Event::Survivals(results), effects),
            }
        }
    }
}

/// Becomes the leader: writes the leader's key, which was read as `known`, with the next term. The previous leader can
/// no longer write.
pub fn take_over(known: Option<&Entry>) -> Transaction {
    let term = known.and_then(|entry| std::str::from_utf8(&entry.value).ok()?.parse::<u64>().ok()).unwrap_or(0);
    let key = Key::new(LEADER);
    Transaction {
        compares: vec![unchanged(key.clone(), known.map(|entry| entry.modified))],
        operations: vec![Operation::Put(key, (term + 1).to_string().into())],
    }
}
