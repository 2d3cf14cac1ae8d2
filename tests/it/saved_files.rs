//! Tests that the recordings, histogram logs, certificates and key directories of earlier versions open
//! whole. Each saved set has them in `files/`, with signing keys that exist only for these tests.

use std::fs;
use std::path::Path;

use serde_json::Value;
use weir_policy::ids::SystemVersion;
use weir_protocol::values::keys::{Hex, SigningKey};
use weir_protocol::verification::certificate::{Certificate, Statement, VoteKind, vector_digest};
use weir_runtime::ledger::Ledger;

use crate::support::http::recording::report;
use crate::support::http::saved_stores::{
    assert_verifies_under_saved_list, copy_folder, saved_file, saved_formats,
};

const OPERATIONS: [&str; 5] = [
    "Initial connection",
    "Iteration update",
    "Cost propagation",
    "Verification probe",
    "Swarm consensus",
];

fn saved_text(format: u8, file: &str) -> String {
    fs::read_to_string(saved_file(format, "files").join(file)).unwrap()
}

/// Returns what `weir report` prints for a saved file, which it must read without a warning.
fn report_of(format: u8, file: &str) -> String {
    let folder = tempfile::tempdir().unwrap();
    let input = saved_file(format, "files").join(file);
    let page = folder.path().join("report.html");
    let (code, text) = report(&[input.to_str().unwrap(), "-o", page.to_str().unwrap()]);
    assert!(code == Some(0) && !text.contains("warning"), "format {format}: {text}");
    text
}

/// Returns the count, the median, the 99th percentile and the maximum of each operation in a report.
fn latencies(report: &str) -> [Vec<&str>; 5] {
    // Each of the three times has a unit.
    const WORDS: usize = 7;
    OPERATIONS.map(|title| {
        let row = report.lines().find_map(|line| line.trim_start().strip_prefix(title));
        row.unwrap().split_whitespace().take(WORDS).collect()
    })
}

#[test]
fn saved_recording_has_the_latencies_and_events_that_its_version_reported() {
    for format in saved_formats() {
        let found = report_of(format, "recording.ndjson");
        let expected = saved_text(format, "report.txt");
        assert_eq!(latencies(&found), latencies(&expected), "format {format}");

        let recording = saved_text(format, "recording.ndjson");
        for event in ["vote", "certificate"] {
            let count = recording.matches(&format!(r#""type":"{event}""#)).count();
            assert!(found.contains(&format!(" {count} {event}")), "format {format}: {found}");
        }
    }
}

#[test]
fn saved_histogram_log_has_the_latencies_that_its_version_reported() {
    for format in saved_formats() {
        let found = report_of(format, "latencies.hlog");
        let expected = saved_text(format, "report.txt");
        assert_eq!(latencies(&found), latencies(&expected), "format {format}");
    }
}

#[test]
fn saved_certificate_verifies() {
    for format in saved_formats() {
        assert_verifies_under_saved_list(format, Path::new("certificate.json"), "saved");
    }
}

#[test]
fn saved_validators_sign_as_before_and_never_contradict_their_ledgers() {
    for format in saved_formats() {
        let folder = tempfile::tempdir().unwrap();
        copy_folder(&saved_file(format, "files/validators"), folder.path());
        let mut response: Value =
            serde_json::from_str(&saved_text(format, "certificate.json")).unwrap();
        let Certificate { statement, signatures, .. } =
            serde_json::from_value(response["certificate"].take()).unwrap();

        let earlier = Statement { system_version: SystemVersion(0), ..statement.clone() };
        let conflicting = Statement { vector_digest: vector_digest(&[0.0]), ..statement.clone() };
        assert_eq!(signatures.len(), 4);
        for vote in signatures {
            let path = folder.path().join(format!("{}.key", vote.validator));
            let Hex(secret) = fs::read_to_string(&path).unwrap().trim().parse().unwrap();
            let message = statement.signed_bytes(VoteKind::Confirmed);
            assert_eq!(SigningKey::from_secret(secret).sign(&message), vote.signature);

            let ledger = Ledger::open(&path.with_added_extension("ledger")).unwrap();
            let allowed = [&statement, &earlier, &conflicting].map(|each| ledger.allows(each));
            assert_eq!(allowed, [true, false, false], "format {format}: {}", vote.validator);
        }
    }
}
