//! The client for the Prometheus of the FleetPolicy, which answers the queries of metric gates.
//!
//! Must never: follow a redirect, read a file outside its own folder, or exceed the limits for time, size and concurrency.

use std::{path::PathBuf, time::Duration};

use futures::future::OptionFuture;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http_body_util::BodyExt;
use kube::{Client, Config, client::Body};
use parking_lot::Mutex;
use rustls_pki_types::{CertificateDer, pem::PemObject};
use tokio::sync::Semaphore;

use super::limits::{METRIC_ANSWER_BYTES_MAX, METRIC_QUERIES_MAX};
use crate::{
    flow::rollout::{
        MetricOutcome,
        metric::{self, Queries, Query},
    },
    model::rollout::{MetricGate, PrometheusServer},
};

/// All that one reading of a gate needs.
#[derive(Debug, Clone, PartialEq)]
pub struct Measurement {
    pub server: PrometheusServer,
    pub gate: MetricGate,
    pub queries: Queries,
}

/// An address, and the authorities for it as PEM.
type Endpoint = (String, Option<String>);

pub struct Prometheus {
    /// Where authorities and tokens are. They are read for each query, so they can be replaced at any time.
    folder: PathBuf,
    /// For one query, including its wait for a slot.
    timeout: Duration,
    slots: Semaphore,
    client: Mutex<Option<(Endpoint, Client)>>,
}

impl Prometheus {
    pub fn new(folder: PathBuf, timeout: Duration) -> Self {
        Self { folder, timeout, slots: Semaphore::new(METRIC_QUERIES_MAX), client: Mutex::default() }
    }

    /// Returns within the timeout. Every failure is [`MetricOutcome::Unknown`].
    pub async fn measure(&self, Measurement { server, gate, queries }: &Measurement) -> MetricOutcome {
        let baseline = OptionFuture::from(queries.baseline.as_ref().map(|query| self.value(server, query)));
        let (candidate, baseline) = tokio::join!(self.value(server, &queries.candidate), baseline);
        metric::judge(gate, candidate, baseline)
    }

    async fn value(&self, server: &PrometheusServer, query: &Query) -> Result<f64, String> {
        let answer = tokio::time::timeout(self.timeout, self.ask(server, query)).await;
        answer.unwrap_or_else(|_| Err(format!("Prometheus does not answer within {:?}", self.timeout)))
    }

    async fn ask(&self, server: &PrometheusServer, query: &Query) -> Result<f64, String> {
        let _slot = self.slots.acquire().await;
        let endpoint = (server.url.clone(), self.read(server.ca_file.as_deref()).await?);
        let client =
            self.client(endpoint).map_err(|why| format!("url or caFile of Prometheus is not usable: {why}"))?;
        let token = self.read(server.token_file.as_deref()).await?;
        let request = request(query, token).map_err(|_| "the tokenFile of Prometheus must have one line")?;
        let (head, mut body) = client.send(request).await.map_err(connection_failure)?.into_parts();
        let mut answer = Vec::new();
        while let Some(frame) = body.frame().await {
            answer.extend(frame.map_err(connection_failure)?.into_data().unwrap_or_default());
            if answer.len() > METRIC_ANSWER_BYTES_MAX {
                let most = METRIC_ANSWER_BYTES_MAX >> 10;
                return Err(format!("the answer is larger than {most} KiB; the query has to return one series"));
            }
        }
        metric::parse(head.status.as_u16(), &answer)
    }

    /// The schema allows only DNS labels as names.
    async fn read(&self, name: Option<&str>) -> Result<Option<String>, String> {
        let Some(name) = name else { return Ok(None) };
        let text = tokio::fs::read_to_string(self.folder.join(name)).await;
        text.map(Some).map_err(|error| format!("the leader of the hub cannot read prometheus/{name}: {error}"))
    }

    /// The client of kube is a plain HTTP client with TLS and a pool of connections.
    fn client(&self, endpoint: Endpoint) -> Result<Client, Box<dyn std::error::Error>> {
        let mut known = self.client.lock();
        if let Some((_, client)) = known.as_ref().filter(|(known, _)| *known == endpoint) {
            return Ok(client.clone());
        }
        let mut config = Config::new(endpoint.0.parse()?);
        config.default_retry = false;
        config.root_cert = match &endpoint.1 {
            Some(pem) => {
                let authorities = CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<Vec<_>, _>>()?;
                Some(authorities.iter().map(|authority| authority.to_vec()).collect())
            }
            // Plain HTTP has to work on a system without authorities.
            None => endpoint.0.starts_with("http:").then(Vec::new),
        };
        Ok(known.insert((endpoint, Client::try_from(config)?)).1.clone())
    }
}

/// A POST, because the names of a thousand clusters do not fit into a URL.
fn request(query: &Query, token: Option<String>) -> http::Result<http::Request<Body>> {
    let time = query.at.map(|at| ("time", at.seconds().to_string()));
    let form =
        form_urlencoded::Serializer::new(String::new()).append_pair("query", &query.text).extend_pairs(time).finish();
    let mut request = http::Request::post("/api/v1/query").header(CONTENT_TYPE, "application/x-www-form-urlencoded");
    if let Some(token) = token {
        request = request.header(AUTHORIZATION, format!("Bearer {}", token.trim()));
    }
    request.body(form.into_bytes().into())
}

fn connection_failure(error: kube::Error) -> String {
    let mut cause: &dyn std::error::Error = &error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    format!("Prometheus cannot be reached: {cause}")
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use axum::{Router, response::Redirect, routing::post};
    use http::{HeaderMap, StatusCode};
    use hyper_util::{rt::TokioIo, service::TowerToHyperService};
    use rustls_pki_types::PrivatePkcs8KeyDer;

    use super::*;

    const ONE: &str = r#"{"status": "success", "data": {"resultType": "scalar", "result": [1, "1"]}}"#;

    /// An HTTPS server with one behaviour for each prefix. Returns its address and its certificate.
    async fn serve() -> (String, String) {
        let guarded = |headers: HeaderMap| async move {
            headers
                .get(AUTHORIZATION)
                .filter(|token| *token == "Bearer secret")
                .map(|_| ONE)
                .ok_or(StatusCode::UNAUTHORIZED)
        };
        let router: Router = Router::new()
            .route("/good/api/v1/query", post(guarded))
            .route("/moved/api/v1/query", post(|| async { Redirect::temporary("/good/api/v1/query") }))
            .route("/large/api/v1/query", post(|| async { " ".repeat(METRIC_ANSWER_BYTES_MAX) + ONE }))
            .route("/hangs/api/v1/query", post(std::future::pending::<()>));
        let own = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).expect("a certificate");
        let key = PrivatePkcs8KeyDer::from(own.signing_key.serialize_der());
        let tls = rustls::ServerConfig::builder()
            .with_no_client_auth()
            .with_single_cert(vec![own.cert.der().clone()], key.into());
        let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(tls.expect("a configuration")));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let url = format!("https://{}", listener.local_addr().expect("an address"));
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let Ok(stream) = acceptor.accept(stream).await else { continue };
                let service = TowerToHyperService::new(router.clone());
                tokio::spawn(
                    hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service),
                );
            }
        });
        (url, own.cert.pem())
    }

    #[tokio::test]
    async fn only_a_trusted_direct_bounded_and_timely_answer_counts() {
        let ((url, authority), (_, other)) = (serve().await, serve().await);
        let folder = tempfile::tempdir().expect("a folder");
        for (name, text) in [("ca", authority.as_str()), ("other", other.as_str()), ("token", "secret\n"), ("old", "x")]
        {
            std::fs::write(folder.path().join(name), text).expect("written");
        }
        let mut prometheus = Prometheus::new(folder.path().into(), Duration::ZERO);
        for (prefix, authority, token, words) in [
            ("good", "ca", "token", "Ok(1.0)"),
            ("good", "other", "token", "invalid peer certificate"),
            ("good", "ca", "old", "HTTP 401"),
            ("good", "ca", "absent", "cannot read prometheus/absent"),
            ("moved", "ca", "token", "HTTP 307"),
            ("large", "ca", "token", "larger than 64 KiB"),
            ("hangs", "ca", "token", "does not answer within 100ms"),
        ] {
            prometheus.timeout = Duration::from_millis(if prefix == "hangs" { 100 } else { 60_000 });
            let (ca_file, token_file) = (Some(authority.into()), Some(token.into()));
            let server = PrometheusServer { url: format!("{url}/{prefix}/"), ca_file, token_file };
            let found = format!("{:?}", prometheus.value(&server, &Query { text: "1".into(), at: None }).await);
            assert!(found.contains(words), "{found} instead of {words}");
        }
    }
}
