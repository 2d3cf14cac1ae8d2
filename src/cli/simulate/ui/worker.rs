//! One run of the page. It takes place in a child process, so that the kernel enforces its limits.

use std::io::{self, Write};
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};

use rustix::process::{Resource, Rlimit, Signal, getrlimit, setrlimit};
use serde::{Deserialize, Serialize};

use crate::cli::output::write_output;
use crate::cli::simulate::{LoadedScenario, report};

const MAX_MEMORY_GIB: u64 = 2;

#[derive(Serialize, Deserialize)]
pub(super) struct Job {
    pub path: PathBuf,
    pub text: String,
    pub seed: u64,
    pub cpu_seconds: u64,
}

impl Job {
    /// Returns the report as JSON.
    pub(super) fn run_in_child(&self) -> Result<String, String> {
        let output = self.spawn().map_err(|error| format!("cannot start the run: {error}"))?;
        if output.status.success() {
            return String::from_utf8(output.stdout).map_err(|error| error.to_string());
        }

        let errors = String::from_utf8_lossy(&output.stderr);
        let limit = match output.status.signal().and_then(Signal::from_named_raw) {
            Some(Signal::XCPU) => format!("{} s of CPU time (--cpu-limit)", self.cpu_seconds),
            _ if errors.contains("memory allocation") => format!("{MAX_MEMORY_GIB} GiB of memory"),
            Some(_) => return Err(format!("the run was stopped by {}", output.status)),
            None => return Err(errors.trim().trim_start_matches("error: ").to_owned()),
        };
        Err(format!(
            "the run needs more than {limit}; make the scenario smaller, or save it and run it with \
             `weir simulate`"
        ))
    }

    fn spawn(&self) -> io::Result<Output> {
        let mut child = Command::new(std::env::current_exe()?)
            .args(["simulate", "--ui-worker"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()?;

        let input = child.stdin.as_mut().expect("standard input is piped");
        let written = input.write_all(&serde_json::to_vec(self)?);
        let output = child.wait_with_output()?;
        written.map(|()| output)
    }
}

/// Reads a job from standard input, and writes its report to standard output.
pub(in crate::cli::simulate) fn run() -> Result<(), String> {
    let Job { path, text, seed, cpu_seconds } =
        serde_json::from_reader(io::stdin().lock()).map_err(|error| error.to_string())?;
    lower_limit(Resource::Cpu, cpu_seconds)?;
    lower_limit(Resource::Data, MAX_MEMORY_GIB << 30)?;
    lower_limit(Resource::Core, 0)?;

    let page = report::unminimized_page(&LoadedScenario::parse(&path, text, None)?, seed)?;
    write_output(&serde_json::to_string(&page).expect("a page is JSON"), None)
}

fn lower_limit(resource: Resource, limit: u64) -> Result<(), String> {
    let Rlimit { current, maximum } = getrlimit(resource);
    let current = Some(current.map_or(limit, |current| current.min(limit)));
    setrlimit(resource, Rlimit { current, maximum })
        .map_err(|error| format!("cannot limit the run: {error}"))
}
