//! The latency histograms of simulations: their percentiles, their log format, and merging.

use std::process::Command;
use std::time::Duration;

use serde_json::Value;
use weir_protocol::cluster::TimedOperation;
use weir_runtime::measurement::LatencySample;
use weir_simulation::details::Detail;
use weir_simulation::runner;
use weir_simulation::scenario::Scenario;
use weir_telemetry::{HistogramError, LatencyHistograms};

use super::{BYZANTINE, SCENARIOS, weir};
use crate::sweep::sample_or_full;

fn samples(seed: u64) -> Vec<LatencySample> {
    let scenario = Scenario::from_yaml(BYZANTINE).unwrap();
    let outcome = runner::run_with_detail(&scenario, seed, None, Detail::Latencies).unwrap();
    outcome.trace.details().latencies.clone()
}

/// Returns the latency of every single operation in nanoseconds, in ascending order.
fn sorted(samples: &[LatencySample], operation: TimedOperation) -> Vec<f64> {
    let own = samples.iter().filter(|sample| sample.operation == operation);
    let times = own.flat_map(|it| vec![it.elapsed.as_nanos() as f64; it.count as usize]);
    let mut times = Vec::from_iter(times);
    times.sort_by(f64::total_cmp);
    times
}

/// Asserts that `found` is the nearest-rank percentile of `times`, to three significant digits.
fn assert_percentile(times: &[f64], percentile: f64, found: f64) {
    let rank = percentile / 100.0 * times.len() as f64;
    let exact = |rank: f64| times[(rank.ceil() as usize).clamp(1, times.len()) - 1];
    let is_close = |exact: f64| (found - exact).abs() <= exact / 1e3;
    // Rounding decides the rank if it is an integer.
    let (below, above) = (exact(rank - 1e-9), exact(rank + 1e-9));
    assert!(is_close(below) || is_close(above), "p{percentile} is {below}, not {found}");
}

#[test]
fn percentiles_of_all_five_operations_match_the_raw_samples() {
    let samples = [samples(1), samples(2)].concat();
    for summary in LatencyHistograms::from_iter(samples.clone()).summarize() {
        let (times, measured) = (sorted(&samples, summary.operation), summary.measured.unwrap());
        assert_eq!(measured.count, times.len() as u64);
        let named = [(50.0, measured.median), (99.0, measured.p99), (100.0, measured.slowest)];
        for (percentile, microseconds) in measured.curve.into_iter().skip(1).chain(named) {
            assert_percentile(&times, percentile, microseconds * 1e3);
        }
    }
}

#[test]
fn each_objective_is_judged_separately() {
    // The target of a verification is 5 ms, its maximum 20 ms, and its SLA 98 %.
    let verdicts = |counts: [u64; 3]| {
        let samples = [4, 19, 21].into_iter().zip(counts).filter(|(_, count)| *count > 0);
        let histograms = LatencyHistograms::from_iter(samples.map(|(milliseconds, count)| {
            let elapsed = Duration::from_millis(milliseconds);
            LatencySample { operation: TimedOperation::Verification, elapsed, count }
        }));
        let [others @ .., verification, _] = histograms.summarize();
        assert!(others.iter().all(|summary| summary.measured.is_none()));
        let it = verification.measured.unwrap();
        [it.meets_target, it.meets_maximum, it.meets_sla]
    };
    assert_eq!(verdicts([51, 49, 0]), [true, true, true]);
    assert_eq!(verdicts([49, 51, 0]), [false, true, true]);
    assert_eq!(verdicts([98, 0, 2]), [true, false, true]);
    assert_eq!(verdicts([97, 0, 3]), [true, false, false]);
}

/// Reads a log with HdrHistogramJS. Returns each tag's count and some percentiles.
pub fn read_with_javascript(log: &str) -> Value {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/monitoring/read_histogram_log.cjs");
    let output = Command::new("node").args([script, log]).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).unwrap()
}

#[test]
fn independent_implementation_reads_logs_merged_across_seeds() {
    let directory = tempfile::tempdir().unwrap();
    let [first, rest, all] =
        ["first", "rest", "all"].map(|name| format!("{}/{name}.hlog", directory.path().display()));
    let scenario = format!("{SCENARIOS}/byzantine.yaml");
    assert_eq!(weir(&["simulate", &scenario, "--histograms", &first]).0, Some(0));
    // Two seeds do not inject every kind of fault, so the exit code is 1.
    let (_, table) = weir(&["simulate", &scenario, "--seeds", "2..3", "--histograms", &rest]);
    assert!(table.contains("Swarm consensus"), "{table}");
    assert_eq!(weir(&["report", &first, &rest, "--histograms", &all]).0, Some(0));

    let (read, samples) = (read_with_javascript(&all), [1, 2, 3].map(samples).concat());
    for operation in TimedOperation::ALL {
        let (read, times) = (&read[operation.as_str()], sorted(&samples, operation));
        assert_eq!(read["count"], times.len(), "{operation:?}");
        for (percentile, found) in read["percentiles"].as_object().unwrap() {
            assert_percentile(&times, percentile.parse().unwrap(), found.as_f64().unwrap());
        }
    }
}

#[test]
fn damaged_log_is_rejected_or_loses_whole_histograms() {
    let histograms = LatencyHistograms::from_iter(samples(1));
    let (log, expected) = (histograms.to_log(Duration::from_secs(1)), histograms.summarize());
    for length in (0..=log.len()).rev().step_by(sample_or_full(23, 1)) {
        let mut read = LatencyHistograms::default();
        let is_ok = read.merge_log(&log[..length]).is_ok();
        for (found, expected) in read.summarize().iter().zip(&expected) {
            assert!(found == expected || found.measured.is_none() && length < log.len());
        }
        assert!(is_ok || length < log.len());
    }
    let foreign = String::from_utf8(log).unwrap().replace("Tag=iteration", "Tag=other");
    let result = LatencyHistograms::default().merge_log(foreign.as_bytes());
    assert_eq!(result, Err(HistogramError::UnknownTag));
}

#[test]
fn hostile_lengths_and_counts_are_rejected() {
    let cases = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/cases/histograms");
    for file in std::fs::read_dir(cases).unwrap().map(|file| file.unwrap().path()) {
        let result = LatencyHistograms::default().merge_log(&std::fs::read(&file).unwrap());
        assert_eq!(result, Err(HistogramError::Corrupt), "{}", file.display());
    }
}
