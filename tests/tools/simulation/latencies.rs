//! Reads the latency logs of simulations with the JavaScript implementation of HdrHistogram.

use std::process::Command;

use serde_json::Value;
use weir_protocol::status::cluster::TimedOperation;

use crate::support::simulation::{SCENARIOS, assert_percentile, samples, sorted, weir};

/// Reads a log with HdrHistogramJS. Returns each tag's count and some percentiles.
pub(crate) fn read_with_javascript(log: &str) -> Value {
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
    let scenario = format!("{SCENARIOS}/randomized/byzantine.yaml");
    assert_eq!(weir(&["simulate", &scenario, "--histograms", &first]).0, Some(0));
    // Two seeds do not inject every kind of fault, so the exit code is 1.
    let (_, table) = weir(&["simulate", &scenario, "--seeds", "2..3", "--histograms", &rest]);
    assert!(table.contains("Swarm consensus"), "{table}");
    assert_eq!(weir(&["report", &first, &rest, "--histograms", &all]).0, Some(0));

    let read = read_with_javascript(&all);
    let samples = [1, 2, 3].map(samples).concat();
    for operation in TimedOperation::ALL {
        let read = &read[format!("server.{}", operation.as_str())];
        let times = sorted(&samples, operation);
        assert_eq!(read["count"], times.len(), "{operation:?}");
        for (percentile, found) in read["percentiles"].as_object().unwrap() {
            assert_percentile(&times, percentile.parse().unwrap(), found.as_f64().unwrap());
        }
    }
}
