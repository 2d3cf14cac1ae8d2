//! The latency histograms of simulations: their percentiles, their log format, and merging.

use std::time::Duration;

use weir_protocol::status::cluster::TimedOperation;
use weir_runtime::measurement::LatencySample;
use weir_telemetry::Verdict::{Met, Missed, NotEnoughSamples};
use weir_telemetry::{HistogramError, LatencyClock, LatencyHistograms, LatencyLog};

use crate::support::simulation::{assert_percentile, samples, sorted};
use crate::support::sweep::sample_or_full;

#[test]
fn percentiles_of_all_five_operations_match_the_raw_samples() {
    let samples = [samples(1), samples(2)].concat();
    for summary in LatencyHistograms::from_iter(samples.clone()).summarize() {
        let times = sorted(&samples, summary.operation);
        let measured = summary.measured.unwrap();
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
            LatencySample { operation: TimedOperation::VerificationProbe, elapsed, count }
        }));
        let [others @ .., verification, _] = histograms.summarize();
        assert!(others.iter().all(|summary| summary.measured.is_none()));
        let measured = verification.measured.unwrap();
        [measured.target, measured.maximum, measured.sla]
    };
    assert_eq!(verdicts([51, 49, 0]), [Met, Met, Met]);
    assert_eq!(verdicts([49, 51, 0]), [Missed, Met, Met]);
    assert_eq!(verdicts([98, 0, 2]), [Met, Missed, Met]);
    assert_eq!(verdicts([97, 0, 3]), [Met, Missed, Missed]);

    // An SLA of 98 % permits one miss in 50.
    assert_eq!(verdicts([50, 0, 0]), [Met, Met, Met]);
    assert_eq!(verdicts([49, 0, 0]), [Met, Met, NotEnoughSamples]);
    assert_eq!(verdicts([48, 0, 1]), [Met, Missed, Missed]);
}

#[test]
fn log_records_the_side_and_the_clock() {
    for clock in [LatencyClock::Simulated, LatencyClock::Real] {
        let mut samples = samples(1);
        let server = LatencyHistograms::from_iter(samples.split_off(20));
        let written =
            LatencyLog { client: samples.into_iter().collect(), server, clocks: [clock].into() };

        let mut read = LatencyLog::default();
        read.merge_bytes(&written.to_bytes(Duration::from_secs(1))).unwrap();
        assert_eq!(read.client.summarize(), written.client.summarize());
        assert_eq!(read.server.summarize(), written.server.summarize());
        assert_eq!(read.clocks, written.clocks);
    }
}

#[test]
fn damaged_log_is_rejected_or_loses_whole_histograms() {
    let written = LatencyLog { server: samples(1).into_iter().collect(), ..LatencyLog::default() };
    let log = written.to_bytes(Duration::from_secs(1));
    let expected = written.server.summarize();
    for length in (0..=log.len()).rev().step_by(sample_or_full(23, 1)) {
        let mut read = LatencyLog::default();
        let is_ok = read.merge_bytes(&log[..length]).is_ok();
        for (found, expected) in read.server.summarize().iter().zip(&expected) {
            let is_truncated = found.measured.is_none() && length < log.len();
            assert!(found == expected || is_truncated, "the first {length} bytes of the log");
        }
        assert!(is_ok || length < log.len());
    }

    let foreign = String::from_utf8(log).unwrap().replace("iteration_update", "other");
    let result = LatencyLog::default().merge_bytes(foreign.as_bytes());
    assert_eq!(result, Err(HistogramError::UnknownTag));
}

#[test]
fn hostile_lengths_and_counts_are_rejected() {
    let cases = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/cases/histograms");
    for file in std::fs::read_dir(cases).unwrap().map(|file| file.unwrap().path()) {
        let result = LatencyLog::default().merge_bytes(&std::fs::read(&file).unwrap());
        assert_eq!(result, Err(HistogramError::Corrupt), "{}", file.display());
    }
}
