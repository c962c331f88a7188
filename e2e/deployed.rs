//! An agent as its Deployment runs it: two processes with the arguments, the ServiceAccount and the rights of
//! `deploy/member.yaml`, and with their state in Secrets. SIGKILL of one stands for the loss of its node.

use std::path::{Path, PathBuf};

use hanse::agent::deploy::{self, Processes};
use serde_json::json;

use crate::control_plane::Member;
use crate::federation::{Federation, HANSE, Invitation, SOON};
use crate::process::Process;
use crate::{run, wait};

const NAMESPACE: &str = "hanse-system";

pub struct Deployed {
    invitation: Invitation,
    arguments: Vec<String>,
    kubeconfig: PathBuf,
    directory: PathBuf,
    replicas: [Option<Process>; 2],
}

impl Deployed {
    /// Joins `member` as `cluster` and waits until the hub has heard all about it.
    #[track_caller]
    pub fn join(federation: &Federation, member: &Member, cluster: &str) -> Deployed {
        let deployed = Deployed::begin_to_join(federation, member, cluster);
        federation.wait_for_cluster(cluster, "Ready");
        deployed
    }

    /// Starts both replicas and does not wait.
    #[track_caller]
    pub fn begin_to_join(federation: &Federation, member: &Member, cluster: &str) -> Deployed {
        let invitation = federation.invite(cluster, &["--auto-approve"]);
        let Processes { manifests, arguments } = deploy::processes(&invitation.hub, &invitation.token, cluster);
        let apply = ["apply", "--server-side", "--force-conflicts", "-f", "-"];
        member.kubectl().args(apply).stdin(manifests).ok();
        let directory = run::current().new_directory(&format!("agents-{cluster}"));
        let mut deployed = Deployed {
            invitation,
            arguments,
            kubeconfig: directory.join("kubeconfig"),
            directory,
            replicas: [None, None],
        };
        let token = ["create", "token", "hanse-agent", "--duration=2h"];
        let token = member.kubectl().namespace(NAMESPACE).args(token).ok();
        let mut config = member.kubectl().args(["config", "view", "--raw"]).json();
        config["users"][0]["user"] = json!({ "token": token.trim() });
        std::fs::write(&deployed.kubeconfig, config.to_string()).expect("write a kubeconfig");
        (0..2).for_each(|replica| deployed.start(member, replica));
        deployed
    }

    #[track_caller]
    pub fn start(&mut self, member: &Member, replica: usize) {
        let name = format!("agent-{replica}");
        let mut command = member.command(Path::new(HANSE));
        command
            .args(&self.arguments)
            .env("HANSE_TOKEN", &self.invitation.token)
            .env("POD_NAME", &name)
            .env("KUBECONFIG", &self.kubeconfig);
        self.replicas[replica] = Some(Process::spawn(command, &self.directory.join(name).with_extension("log")));
    }

    #[track_caller]
    pub fn kill(&mut self, replica: usize) {
        self.replicas[replica].take().expect("the replica runs").kill();
    }

    pub fn log(&self, replica: usize) -> String {
        std::fs::read_to_string(self.directory.join(format!("agent-{replica}.log"))).unwrap_or_default()
    }

    /// Of the replicas that were started.
    pub fn process_ids(&self) -> impl Iterator<Item = u32> {
        self.replicas.iter().flatten().map(Process::id)
    }

    /// Whether both processes run, without having been started anew.
    pub fn run(&mut self) -> bool {
        self.replicas.iter_mut().flatten().filter_map(|replica| replica.ended().is_none().then_some(())).count() == 2
    }

    /// The replica that holds the Lease.
    #[track_caller]
    pub fn acting(&self, member: &Member) -> usize {
        let holder = ["get", "lease", "hanse-agent", "--ignore-not-found", "--output=jsonpath={.spec.holderIdentity}"];
        wait::until("a replica of the agent to hold the Lease", SOON, || {
            let holder = member.kubectl().namespace(NAMESPACE).args(holder).ok();
            (0..2).find(|replica| holder.starts_with(&format!("agent-{replica}_"))).ok_or(holder)
        })
    }

    /// As a person may do; it does not stop the holder.
    #[track_caller]
    pub fn delete_lease(&self, member: &Member) {
        member.kubectl().namespace(NAMESPACE).args(["delete", "lease", "hanse-agent"]).ok();
    }

    /// Waits until the hub hears the replica that does not act.
    #[track_caller]
    pub fn wait_until_both_are_heard(&self, member: &Member) {
        let other = 1 - self.acting(member);
        wait::until("heartbeats of the other replica", SOON, || {
            let log = self.log(other);
            if log.contains("giving heartbeats") { Ok(()) } else { Err(log) }
        });
    }
}
