//! The programs of a control plane: real ones, built once or brought along (`tools/build.sh`).

use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::OnceLock;

const TOOLS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/tools");

/// The path of one of the files that `tools/build.sh` provides. The first call may build them, which
/// takes minutes.
pub fn path(name: &str) -> PathBuf {
    static DIRECTORY: OnceLock<PathBuf> = OnceLock::new();
    DIRECTORY.get_or_init(|| provide("build.sh", &[]).pop().expect("e2e/tools/build.sh prints a directory")).join(name)
}

/// The path of `prometheus` or `promtool`. The first call may download them.
pub fn prometheus(name: &str) -> &'static PathBuf {
    static PROGRAMS: OnceLock<Vec<PathBuf>> = OnceLock::new();
    let mut programs = PROGRAMS.get_or_init(|| provide("packaged.sh", &["prometheus", "promtool"])).iter();
    programs.find(|path| path.ends_with(name)).expect("a program of e2e/tools/packaged.sh")
}

/// The path of Lua 5.1. The first call may download it.
pub fn lua() -> &'static PathBuf {
    static PROGRAM: OnceLock<PathBuf> = OnceLock::new();
    PROGRAM.get_or_init(|| provide("packaged.sh", &["lua5.1"]).pop().expect("e2e/tools/packaged.sh prints a path"))
}

/// The paths that a script prints.
fn provide(script: &str, arguments: &[&str]) -> Vec<PathBuf> {
    // stderr goes past the capture of the test harness, straight to whoever wonders why nothing happens.
    let output = Command::new(format!("{TOOLS}/{script}"))
        .args(arguments)
        .stderr(Stdio::inherit())
        .output()
        .expect("run the script");
    assert!(output.status.success(), "e2e/tools/{script} failed; it says why above");
    String::from_utf8(output.stdout).expect("paths in UTF-8").lines().map(PathBuf::from).collect()
}
