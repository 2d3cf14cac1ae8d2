//! Tests `weir serve --record` and `weir report`.

use crate::support::http::recording::report;

#[test]
fn foreign_file_is_rejected_and_damaged_recording_is_flagged() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("other.ndjson");
    let path = file.to_str().unwrap();
    let header =
        br#"{"at_ns":0,"type":"recording_started","weir":"0.1.0","wall":"2026-01-01T00:00:00Z"}
"#;
    let after_header = |line: &[u8]| [header, line].concat();
    let corrupt =
        br#"{"at_ns":1,"type":"latencies","operation":"iteration_update","histogram":"AAAA"}"#;

    for (text, code, expected) in [
        (vec![], 2, "the file is empty"),
        (b"{\"a\":1}\n".to_vec(), 2, "not the header of a recording"),
        (b"\x89PNG\xff\0".to_vec(), 2, "not the header of a recording"),
        (b"#[StartTime: 1]\nnonsense\n".to_vec(), 2, "HdrHistogram log format"),
        (after_header(b"nonsense\n"), 0, "line 2 is not a recorded event"),
        (after_header(b"{\"at_ns\":"), 0, "line 2 is truncated"),
        (after_header(corrupt), 0, "line 2 has a corrupt histogram"),
        (after_header(b"{\"at_ns\":1,\"type\":\"recording_stopped\"}\nmore"), 0, "is ignored"),
        (after_header(b""), 0, "no end marker"),
    ] {
        std::fs::write(&file, text).unwrap();
        let (found, output) = report(&[path]);
        assert!(found == Some(code) && output.contains(expected), "{output}");
    }

    for arguments in [&[path, "-o", path][..], &[path, path], &[path, "--from", "1 h"]] {
        assert_eq!(report(arguments).0, Some(2), "{arguments:?}");
    }
}
