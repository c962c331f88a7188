//! A real Prometheus with the files of `deploy/monitoring`, against a real hub and real agents.

use std::collections::BTreeSet;
use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;

use hanse::model::Digest;
use serde_json::{Value, json};

use crate::applications::{divided, web};
use crate::control_plane::fleet;
use crate::federation::{Federation, SOON};
use crate::network::free_port;
use crate::process::Process;
use crate::{assets, run, wait};

fn shipped(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("deploy/monitoring").join(name)
}

fn read(name: &str) -> String {
    fs::read_to_string(shipped(name)).expect("a file of the repository")
}

/// The words of a text that begin with `prefix`.
fn names(text: &str, prefix: &str) -> BTreeSet<String> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    words.filter(|word| word.starts_with(prefix)).map(str::to_owned).collect()
}

/// Its stdout, or all its output if it fails.
fn promtool(arguments: &[&str]) -> Result<String, String> {
    let output = Command::new(assets::prometheus("promtool")).args(arguments).current_dir(shipped("")).output();
    let output = output.expect("run promtool");
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    if output.status.success() { Ok(stdout) } else { Err(stdout + &String::from_utf8_lossy(&output.stderr)) }
}

pub struct Prometheus {
    pub url: String,
    process: Process,
}

impl Prometheus {
    /// A new hub with a grace of one second, and a Prometheus that scrapes it and the agent at this address.
    pub fn with_hub(agent: &str) -> (Federation, Prometheus) {
        let token = "token-of-prometheus";
        let mut federation = Federation::start_with(Ipv4Addr::LOCALHOST, &["--grace-seconds", "1"]);
        let line = format!("{},prometheus,hanse:monitoring", Digest::of(token.as_bytes()));
        fs::write(federation.data().join("tokens.csv"), line).unwrap();
        federation.kill_hub();
        federation.start_hub();
        let prometheus = Prometheus::start(&federation, token, agent);
        (federation, prometheus)
    }

    /// With the shipped configuration; only addresses and intervals differ.
    fn start(hub: &Federation, token: &str, agent: &str) -> Prometheus {
        let directory = run::current().new_directory("prometheus");
        let config = read("prometheus.yaml")
            .replace("hub.example.com:6460", hub.url.trim_start_matches("https://"))
            .replace("agent.example.com:9460", agent)
            .replace("interval: 15s", "interval: 1s");
        fs::write(directory.join("prometheus.yml"), config).unwrap();
        fs::write(directory.join("hanse-token"), token).unwrap();
        fs::copy(shipped("alerts.yaml"), directory.join("alerts.yaml")).unwrap();
        fs::copy(hub.data().join("pki/serving.crt"), directory.join("hanse-ca.crt")).unwrap();
        let address = format!("127.0.0.1:{}", free_port());
        let mut command = Command::new(assets::prometheus("prometheus"));
        command.args(["--config.file=prometheus.yml", "--storage.tsdb.path=data", "--web.listen-address", &address]);
        command.current_dir(&directory);
        Prometheus {
            url: format!("http://{address}"),
            process: Process::spawn(command, &directory.join("prometheus.log")),
        }
    }

    /// Waits until the query has a result, and returns it.
    #[track_caller]
    pub fn wait_for(&self, query: &str) -> String {
        wait::until(&format!("a result of {query}"), SOON, || match promtool(&["query", "instant", &self.url, query]) {
            Ok(result) if !result.trim().is_empty() => Ok(result),
            other => Err(format!("{other:?}; {}", self.process.log_tail())),
        })
    }
}

#[test]
fn every_alert_is_valid_tested_and_documented() {
    for arguments in [["check", "rules", "alerts.yaml"], ["test", "rules", "alerts.test.yaml"]] {
        promtool(&arguments).unwrap_or_else(|output| panic!("{output}"));
    }
    let alerts = names(&read("alerts.yaml"), "Hanse");
    assert_eq!(names(&read("alerts.test.yaml"), "Hanse"), alerts);
    let page = read("../../docs/operations/monitoring.md");
    assert_eq!(
        page.lines().filter_map(|line| Some(line.strip_prefix("### ")?.to_owned())).collect::<BTreeSet<_>>(),
        alerts
    );
}

/// Only the agent of `eu` ends: its pods keep running.
#[test]
fn prometheus_scrapes_hub_and_agent_and_sees_a_false_alarm() {
    let members = fleet(2);
    let address = format!("127.0.0.1:{}", free_port());
    let (federation, prometheus) = Prometheus::with_hub(&address);
    let (mut eu, _us) = (federation.join(members[0], "eu"), federation.join(members[1], "us"));
    federation.make_namespace("monitored");
    federation.apply(&web("monitored", "web", 6, "10m", divided()));
    federation.wait_until_running("monitored", "web");
    let expose = ["patch", "service", "web", "--patch", r#"{"spec": {"externalIPs": ["192.0.2.1"]}}"#];
    members[0].kubectl().namespace("monitored").args(expose).ok();
    let endpoints = json!([{
        "cluster": "eu", "component": "web", "kind": "Service", "name": "web",
        "addresses": ["192.0.2.1"], "ports": [80], "serving": true,
    }]);
    federation.wait_for_application("monitored", "web", "be exposed", |web| web["status"]["endpoints"] == endpoints);

    eu.kill();
    prometheus.wait_for(r#"ALERTS{alertname="HanseClusterFailedOver", member="eu", alertstate="firing"}"#);
    prometheus.wait_for(r#"hanse_cluster_stand_in_replicas_ready{member="eu"} > 0"#);
    assert_eq!(
        federation.application("monitored", "web")["status"]["endpoints"],
        endpoints,
        "users may still reach eu"
    );
    eu.flags = vec!["--metrics-listen".into(), address];
    eu.start(members[0]);
    prometheus.wait_for("hanse_agent_connected == 1 and hanse_agent_active == 1 and hanse_agent_works == 1");
    prometheus.wait_for("hanse_hub_leader == 1 and hanse_hub_voters_reachable == 1 and hanse_hub_store_size_bytes > 0");
    prometheus.wait_for(r#"count({__name__=~"hanse_.*_expiry_timestamp_seconds"} > time() + 3600) == 8"#);

    let scraped = names(&prometheus.wait_for(r#"{__name__=~"hanse_.*"}"#), "hanse_");
    assert_eq!(names(&read("../../docs/operations/monitoring.md"), "hanse_"), scraped);
    let used = names(&(read("alerts.yaml") + &read("dashboard.json")), "hanse_");
    assert!(used.is_subset(&scraped), "no such metrics: {:?}", used.difference(&scraped));
    let dashboard: Value = serde_json::from_str(&read("dashboard.json")).unwrap();
    for target in dashboard["panels"].as_array().unwrap().iter().flat_map(|panel| panel["targets"].as_array().unwrap())
    {
        prometheus.wait_for(target["expr"].as_str().unwrap());
    }

    prometheus.wait_for(r#"ALERTS{alertname="HanseFalseAlarm", member="eu", alertstate="firing"}"#);
    let listed = federation.hanse(&["failovers"]);
    println!("{}", listed.stdout);
    for words in ["1 failover, 1 false alarm", "StandInsReady", "pods ran all along (monitored/web-"] {
        assert!(listed.stdout.contains(words), "no {words:?} in {listed}");
    }
    let listed: Value = serde_json::from_str(&federation.hanse(&["failovers", "eu", "-o", "json"]).stdout).unwrap();
    assert_eq!([&listed[0]["cluster"], &listed[0]["grade"]], ["eu", "FalseAlarm"]);
    assert!(federation.hanse(&["failovers", "nowhere"]).stderr.contains("not found"));
}
