//! End-to-end tests of `weir what-if`.

use std::fs;
use std::process::Command;

#[test]
fn limit_that_cannot_be_checked_fails_the_command() {
    let folder = tempfile::tempdir().unwrap();
    let edges = folder.path().join("edges.csv");
    // The nodes `b` and `c` are an island, which is unbalanced if current enters it.
    fs::write(&edges, "from,to,ohm,limit\na,ground,1,5\na,ground,1,5\nb,c,1,5\n").unwrap();

    for (injection, code) in [("a=1", 0), ("b=1", 1)] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_weir"));
        command.arg("what-if").arg(&edges).args(["--ground", "ground", "--inject", injection]);
        let output = command.output().unwrap();
        assert_eq!(output.status.code(), Some(code), "{output:?}");
    }
}

#[test]
fn json_files_can_be_utf16() {
    let folder = tempfile::tempdir().unwrap();
    let system = r#"{"labels": ["Süd"], "vector": [1], "edges": {
        "name": ["L1", "Lüneburg"], "from": ["Süd", "Süd"], "to": [null, null], "weight": [1, 1]}}"#;
    let cases = r#"{"cases": [{"edge_updates": [{"edge": "Lüneburg", "weight": 0}]}]}"#;
    for (name, text) in [("system.json", system), ("cases.json", cases)] {
        let marked = format!("\u{feff}{text}");
        let bytes = Vec::from_iter(marked.encode_utf16().flat_map(u16::to_le_bytes));
        fs::write(folder.path().join(name), bytes).unwrap();
    }

    let mut command = Command::new(env!("CARGO_BIN_EXE_weir"));
    command.current_dir(&folder).args(["what-if", "system.json", "--cases", "cases.json"]);
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    assert!(output.stdout.starts_with(b"1 case in"), "{output:?}");
}
