//! Metrics of one replica of the agent, and the port on which Prometheus reads them.
//!
//! The port has no authentication. Must never: name an object, an Application or the hub.

use std::{fmt, sync::Arc, time::Duration};

use axum::{Router, routing::get};
use http::{StatusCode, header::CONTENT_TYPE};
use hyper::server::conn::http1;
use hyper_util::{rt::TokioIo, service::TowerToHyperService};
use prometheus_client::{
    encoding::text,
    metrics::{
        counter::Counter,
        gauge::{ConstGauge, Gauge},
    },
    registry::Registry,
};
use tokio::{net::TcpListener, sync::Semaphore};

use super::{core::Event, link::Turn};
use crate::wire::OPENMETRICS;

/// Clients of the port cannot use up the files or the memory of the agent.
const CONNECTIONS_MAX: usize = 16;
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(5);
const ACCEPT_RETRY: Duration = Duration::from_secs(1);

/// Clones share their values.
#[derive(Debug, Clone, Default)]
pub struct AgentMetrics {
    pub(super) works: Gauge,
    requests: Counter,
    requests_failed: Counter,
    ledger_failures: Counter,
}

impl AgentMetrics {
    pub(super) fn count(&self, event: &Event) {
        match event {
            Event::Answered { answer, .. } => {
                self.requests.inc();
                self.requests_failed.inc_by(answer.rejection().is_some().into());
            }
            Event::Written { result, .. } => {
                self.ledger_failures.inc_by(result.is_err().into());
            }
            _ => {}
        }
    }

    /// Answers `GET /metrics` until it is dropped.
    pub async fn serve(self, listener: TcpListener, turn: Turn) {
        let page = move || {
            let page = self.text(&turn).map(|text| ([(CONTENT_TYPE, OPENMETRICS)], text));
            std::future::ready(page.map_err(|fmt::Error| StatusCode::INTERNAL_SERVER_ERROR))
        };
        let service = TowerToHyperService::new(Router::new().route("/metrics", get(page)));
        let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        while let Ok(slot) = slots.clone().acquire_owned().await {
            let Ok((stream, _)) = listener.accept().await else {
                tokio::time::sleep(ACCEPT_RETRY).await;
                continue;
            };
            let serving =
                http1::Builder::new().keep_alive(false).serve_connection(TokioIo::new(stream), service.clone());
            tokio::spawn(async move {
                let _ended = tokio::time::timeout(CONNECTION_TIMEOUT, serving).await;
                drop(slot);
            });
        }
    }

    fn text(&self, turn: &Turn) -> Result<String, fmt::Error> {
        let mut registry = Registry::with_prefix("hanse_agent");
        let flag = |holds: bool| ConstGauge::new(i64::from(holds));
        registry.register("active", "1 if this replica may write to the cluster", flag(turn.term.is_on()));
        registry.register("connected", "1 if this replica has a session with the hub", flag(*turn.speaks.borrow()));
        registry.register("requests", "Requests to the API server for objects of works", self.requests.clone());
        registry.register(
            "requests_failed",
            "Requests that were rejected or not answered",
            self.requests_failed.clone(),
        );
        registry.register("ledger_failures", "Writes to the ledger that failed", self.ledger_failures.clone());
        if turn.term.is_on() {
            registry.register("works", "Works in the ledger", self.works.clone());
        }
        let mut text = String::new();
        text::encode(&mut text, &registry).map(|()| text)
    }
}
