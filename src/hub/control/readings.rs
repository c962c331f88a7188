//! Readings of metric gates: at most one measurement in progress for each Application, and its last result.
//!
//! They are kept in memory; a new leader asks again. Must never: hand out a reading that is old, or that is of another
//! rollout, gate or server.

use std::collections::BTreeMap;

use super::{Controller, Effect};
use crate::{
    flow::rollout::{Course, MetricOutcome, Reading, metric},
    hub::{limits::METRIC_TIMEOUT, prometheus::Measurement},
    model::{
        Now, Timestamp, Uid,
        object::Metadata,
        rollout::{MetricGate, PrometheusServer},
    },
};

#[derive(Default)]
pub struct Readings {
    last_id: u64,
    gates: BTreeMap<Uid, Gate>,
}

struct Gate {
    /// The number of the rollout, its gate, and the server.
    about: (u64, MetricGate, PrometheusServer),
    /// Id and start of the measurement in progress.
    under_way: Option<(u64, Timestamp)>,
    last: Option<Reading>,
}

impl Readings {
    pub fn forget(&mut self, application: &Uid) {
        self.gates.remove(application);
    }
}

impl Controller {
    pub(super) fn reading(&self, now: Now, application: &Uid, number: u64, gate: &MetricGate) -> Option<Reading> {
        let Some(server) = self.index.rollout_settings.prometheus.clone() else {
            let why = "the FleetPolicy has no spec.rollout.prometheus.url";
            return Some(Reading { asked: now.wall, outcome: MetricOutcome::Unknown(why.into()) });
        };
        let known =
            self.readings.gates.get(application).filter(|known| known.about == (number, gate.clone(), server))?;
        // The next reading has arrived by then, even if both took their full time.
        let oldest = now.wall.minus_millis(2 * (self.settings.grace_ms + METRIC_TIMEOUT.as_millis() as u64));
        known.last.clone().filter(|last| (oldest..=now.wall).contains(&last.asked))
    }

    /// Starts a measurement for this course if one is due, or has the Application decided again when one is.
    pub(super) fn watch_metric(&mut self, now: Now, metadata: &Metadata, course: &Course) {
        let (application, number) = (&metadata.uid, course.state.count);
        let measurement = || {
            let (gate, server) = (course.metric.clone()?, self.index.rollout_settings.prometheus.clone()?);
            Some(Measurement { gate, server, queries: metric::queries(course, &metadata.object_name(), &self.fleet)? })
        };
        let Some(measurement) = measurement() else { return self.readings.forget(application) };
        let about = (number, measurement.gate.clone(), measurement.server.clone());
        if self.readings.gates.get(application).is_some_and(|known| known.about == about && known.under_way.is_some()) {
            return;
        }
        let last = self.reading(now, application, number, &measurement.gate);
        let next = last.as_ref().map(|last| metric::next_query(course, last.asked, self.settings.grace_ms));
        if let Some(in_ms @ 1..) = next.map(|next| next.millis_since(now.wall)) {
            return self.mark(application, now.monotonic_ms + in_ms, true);
        }
        self.readings.last_id += 1;
        let id = self.readings.last_id;
        self.readings.gates.insert(application.clone(), Gate { about, under_way: Some((id, now.wall)), last });
        self.effects.push(Effect::Measure { id, measurement: Box::new(measurement) });
    }

    /// Ignored if the measurement is no longer awaited.
    pub(super) fn on_measured(&mut self, now: Now, id: u64, outcome: MetricOutcome) {
        let awaited = self.readings.gates.iter_mut().find_map(|(application, gate)| {
            let (_, asked) = gate.under_way.take_if(|(known, _)| *known == id)?;
            Some((application.clone(), gate, asked))
        });
        if let Some((application, gate, asked)) = awaited {
            gate.last = Some(Reading { asked, outcome });
            self.mark(&application, now.monotonic_ms, true);
        }
    }
}
