//! One run of the page. A child process parses, edits and runs the scenario, so that the kernel limits all
//! of that.

use std::io::{self, Write};
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};

use rustix::process::{Resource, Rlimit, Signal, getrlimit, setrlimit};
use serde::{Deserialize, Serialize};
use weir_simulation::scenario::Scenario;
use weir_simulation::scenario::faults::{FaultKind, FaultPlan};
use weir_simulation::scenario::system_plan::SystemPlan;
use weir_simulation::trace::details::Detail;

use super::edit::Edit;
use crate::cli::output::write_output;
use crate::cli::report::page::Page;
use crate::cli::report::timeline::microseconds;
use crate::cli::simulate::{LoadedScenario, report};

const MAX_MEMORY_GIB: u64 = 2;

#[derive(Serialize, Deserialize)]
pub(super) struct Job {
    pub limits: Limits,
    pub request: RunRequest,
}

/// What the command line allows a run.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Limits {
    /// The path against which a scenario's relative paths are resolved.
    pub path: PathBuf,
    /// The matrix files of the scenario on the command line. No request may name any other.
    pub files: Vec<PathBuf>,
    pub cpu_seconds: u64,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RunRequest {
    scenario: String,
    /// Text, because a number in JavaScript has only 53 bits.
    seed: String,
    edit: Option<Edit>,
}

#[derive(Serialize)]
struct RunResponse {
    setup: Setup,
    report: Page,
}

/// The scenario of a run, and how it can be edited.
#[derive(Serialize)]
struct Setup {
    scenario: String,
    /// The scenario's own faults, in the order of the YAML.
    faults: Vec<FaultPlan>,
    /// The kinds of fault that can be added.
    kinds: Vec<FaultKind>,
    /// The number of nodes that a fault can name. The seed may add further ones.
    nodes: u16,
    /// For each session, the time in microseconds until which a storm can be added.
    storm_deadlines: Vec<(String, f64)>,
}

impl Job {
    /// Returns the response as JSON.
    pub(super) fn run_in_child(&self) -> Result<String, String> {
        let output = self.spawn().map_err(|error| format!("cannot start the run: {error}"))?;
        if output.status.success() {
            return String::from_utf8(output.stdout).map_err(|error| error.to_string());
        }

        let errors = String::from_utf8_lossy(&output.stderr);
        let limit = match output.status.signal().and_then(Signal::from_named_raw) {
            Some(Signal::XCPU) => {
                format!("{} s of CPU time (--cpu-limit)", self.limits.cpu_seconds)
            }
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

/// Reads a job from standard input, and writes its response to standard output.
pub(in crate::cli::simulate) fn run() -> Result<(), String> {
    let Job { limits, request } =
        serde_json::from_reader(io::stdin().lock()).map_err(|error| error.to_string())?;
    lower_limit(Resource::Cpu, limits.cpu_seconds)?;
    lower_limit(Resource::Data, MAX_MEMORY_GIB << 30)?;
    lower_limit(Resource::Core, 0)?;

    let response = respond(request, &limits)?;
    write_output(&serde_json::to_string(&response).expect("a page is JSON"), None)
}

fn respond(request: RunRequest, limits: &Limits) -> Result<RunResponse, String> {
    let RunRequest { scenario, seed, edit } = request;
    let invalid_seed = |_| format!("expected a seed from 0 to {}, found `{seed}`", u64::MAX);
    let seed = seed.trim().parse().map_err(invalid_seed)?;
    let text = match edit {
        Some(edit) => edit.apply(&scenario)?,
        None => scenario,
    };

    let loaded = LoadedScenario::parse(&limits.path, text, None)?;
    if matrix_files(&loaded.scenario).any(|path| !limits.files.contains(path)) {
        let hint = "save the scenario, and run `weir simulate --ui FILE`";
        return Err(format!("the page cannot name a matrix file; {hint}"));
    }

    let outcome = loaded.run(seed, Detail::Full)?;
    let report = report::unminimized_page(&loaded, seed, &outcome);

    let LoadedScenario { text, scenario, .. } = loaded;
    let deadlines = scenario.storm_deadlines(&outcome.requests).into_iter();
    let setup = Setup {
        scenario: text,
        kinds: addable_kinds(&scenario),
        nodes: scenario.nodes,
        storm_deadlines: deadlines.map(|(session, at)| (session, microseconds(at))).collect(),
        faults: scenario.faults,
    };
    Ok(RunResponse { setup, report })
}

pub(super) fn matrix_files(scenario: &Scenario) -> impl Iterator<Item = &PathBuf> {
    scenario.sessions.iter().filter_map(|session| match &session.system {
        SystemPlan::File { path } | SystemPlan::History { path, .. } => Some(path),
        _ => None,
    })
}

fn addable_kinds(scenario: &Scenario) -> Vec<FaultKind> {
    let accidental = FaultKind::applicable(scenario.nodes, scenario.node.store.is_some());
    let byzantine =
        FaultKind::BYZANTINE.into_iter().filter(|_| scenario.tolerates_byzantine_node());
    accidental.chain(byzantine).collect()
}

fn lower_limit(resource: Resource, limit: u64) -> Result<(), String> {
    let Rlimit { current, maximum } = getrlimit(resource);
    let current = Some(current.map_or(limit, |current| current.min(limit)));
    setrlimit(resource, Rlimit { current, maximum })
        .map_err(|error| format!("cannot limit the run: {error}"))
}
