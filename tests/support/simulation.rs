//! Runs shipped scenarios, and checks latency percentiles.

use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use weir_protocol::status::cluster::TimedOperation;
use weir_runtime::measurement::LatencySample;
use weir_simulation::runner;
use weir_simulation::scenario::Scenario;
use weir_simulation::trace::details::Detail;

pub(crate) const BYZANTINE: &str = include_str!("../../scenarios/randomized/byzantine.yaml");
pub(crate) const HEARTBEATS: &str = include_str!("../../scenarios/cluster/heartbeats.yaml");

pub(crate) const SCENARIOS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/scenarios");

/// Returns the paths of all shipped scenarios, sorted.
pub(crate) fn shipped_scenarios() -> Vec<PathBuf> {
    let entries = |folder| std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let folders = entries(PathBuf::from(SCENARIOS)).filter(|path| path.is_dir());
    let mut files = Vec::from_iter(folders.flat_map(entries));
    files.retain(|path| path.extension().is_some_and(|extension| extension == "yaml"));
    files.sort();
    files
}

/// Runs `weir` and returns its exit code and standard output.
pub(crate) fn weir(arguments: &[&str]) -> (Option<i32>, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_weir")).args(arguments).output().unwrap();
    (output.status.code(), String::from_utf8(output.stdout).unwrap())
}

/// A running `weir simulate --ui`.
pub(crate) struct SimulatorPage {
    process: Child,
    pub address: SocketAddr,
}

impl SimulatorPage {
    pub(crate) fn start(arguments: &[&str]) -> Self {
        let mut command = Command::new(env!("CARGO_BIN_EXE_weir"));
        command.args(["simulate", "--ui"]).args(arguments).stdout(Stdio::piped());
        let mut process = command.spawn().unwrap();

        let mut banner = String::new();
        BufReader::new(process.stdout.as_mut().unwrap()).read_line(&mut banner).unwrap();
        let address = banner.split('/').nth(2).unwrap().parse().unwrap();
        Self { process, address }
    }
}

impl Drop for SimulatorPage {
    fn drop(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }
}

/// Returns the latencies inside the nodes in one run of [`BYZANTINE`].
pub(crate) fn samples(seed: u64) -> Vec<LatencySample> {
    let scenario = Scenario::from_yaml(BYZANTINE).unwrap();
    let outcome = runner::run_with_detail(&scenario, seed, None, Detail::Latencies).unwrap();
    outcome.trace.details().latencies.clone()
}

/// Returns the latency of every single operation in nanoseconds, in ascending order.
pub(crate) fn sorted(samples: &[LatencySample], operation: TimedOperation) -> Vec<f64> {
    let own = samples.iter().filter(|sample| sample.operation == operation);
    let times =
        own.flat_map(|sample| vec![sample.elapsed.as_nanos() as f64; sample.count as usize]);
    let mut times = Vec::from_iter(times);
    times.sort_by(f64::total_cmp);
    times
}

/// Asserts that `found` is the nearest-rank percentile of `times`, to three significant digits.
pub(crate) fn assert_percentile(times: &[f64], percentile: f64, found: f64) {
    let rank = percentile / 100.0 * times.len() as f64;
    let exact = |rank: f64| times[(rank.ceil() as usize).clamp(1, times.len()) - 1];
    let is_close = |exact: f64| (found - exact).abs() <= exact / 1e3;
    // Rounding decides the rank if it is an integer.
    let below = exact(rank - 1e-9);
    let above = exact(rank + 1e-9);
    assert!(is_close(below) || is_close(above), "p{percentile} is {below}, not {found}");
}
