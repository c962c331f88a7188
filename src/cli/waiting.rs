//! Waiting for the hub: for its answer to a request, and while it changes its leader or restarts.

use std::{process::ExitCode, time::Duration};

use anyhow::{anyhow, ensure};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};

use super::admin::{Admin, is_temporary};
use crate::{kinds::APPLICATION, model::ObjectName};

/// How often, and for how long, the hub is asked for its answer.
const ASK: Duration = Duration::from_millis(200);
pub const PATIENCE: Duration = Duration::from_secs(30);
/// How long a command waits for a hub that does not answer: a new leader, or a replica that restarts, takes less.
const LOST_MAX: Duration = Duration::from_secs(60);
const RETRY: Duration = Duration::from_secs(1);
/// A replica that is cut off may never answer.
const CALL_MAX: Duration = Duration::from_secs(10);

/// Whether the hub has accepted a request, and its message.
pub type Reply = (bool, String);

/// Sets annotations of an Application, and reads it until `reply` finds the answer. `None` after [`PATIENCE`].
pub async fn ask(
    admin: &Admin,
    name: &ObjectName,
    annotations: Value,
    reply: impl Fn(&Value) -> Option<Reply>,
) -> anyhow::Result<Option<Reply>> {
    admin.patch_in(&APPLICATION, name, &json!({"metadata": {"annotations": annotations}})).await?;
    let answered = async {
        loop {
            sleep(ASK).await;
            match admin.get_in(&APPLICATION, name).await.map(|application| reply(&application)) {
                Ok(None) => {}
                Err(error) if is_temporary(&error) => {}
                outcome => return outcome,
            }
        }
    };
    timeout(PATIENCE, answered).await.unwrap_or(Ok(None))
}

/// Prints the answer of the hub. A refusal is an error.
pub fn report(name: &ObjectName, (accepted, message): Reply) -> anyhow::Result<ExitCode> {
    ensure!(accepted, "{name}: {message}");
    println!("{name}: {message}");
    Ok(ExitCode::SUCCESS)
}

/// Something that the hub continues while a command cannot reach it.
pub struct Watched {
    /// `the drain of eu`.
    pub what: String,
    /// A command that shows its progress.
    pub command: String,
    pub until: Option<Instant>,
}

impl Watched {
    pub fn is_overdue(&self) -> bool {
        self.until.is_some_and(|until| Instant::now() >= until)
    }

    /// Repeats `read` while the hub is unavailable, for at most a minute. Also returns whether it has printed a note on that.
    pub async fn read(&self, read: impl AsyncFn() -> anyhow::Result<Value>) -> anyhow::Result<(Value, bool)> {
        let Self { what, command, .. } = self;
        let mut lost: Option<Instant> = None;
        loop {
            let error = match timeout(CALL_MAX, read()).await {
                Ok(Ok(object)) => {
                    if lost.is_some() {
                        eprintln!("the hub answers again");
                    }
                    return Ok((object, lost.is_some()));
                }
                Ok(Err(error)) if !is_temporary(&error) => return Err(error),
                Ok(Err(error)) => error,
                Err(_) => anyhow!("the hub has not answered for {} s", CALL_MAX.as_secs()),
            };
            let since = *lost.get_or_insert_with(|| {
                eprintln!("{error:#}\n{what} continues; this command tries to reach the hub again");
                Instant::now()
            });
            if since.elapsed() >= LOST_MAX || self.is_overdue() {
                let way = format!("`{command}` at another replica of the hub shows its progress");
                return Err(error.context(format!("{what} continues: {way}")));
            }
            sleep(RETRY).await;
        }
    }
}
