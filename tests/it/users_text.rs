//! Tests that names stay text in CSV cells, on terminals, in logs and in headers.

use std::fs;
use std::io::BufRead;
use std::path::Path;
use std::process::{Command, Output};

use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};

use crate::support::http::client::request;
use crate::support::http::monitoring::start;
use crate::support::http::systems::IDENTITY;

/// Parts of names that mean something to a spreadsheet, a terminal or a parser.
const PIECES: [&str; 22] = [
    "=", "+", "-", "@", "＝", "'", "\"", ",", ";", "\t", "\n", "\r", "\x1b[2J", "\x1b[8m", "\x07",
    "\x7f", "\u{9b}", "\u{202e}", "\\", "1", "a", "é",
];

/// Returns distinct names, which end with their index and have no whitespace around them.
fn random_names(seed: u64) -> Vec<String> {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let random_name = |index| {
        let length = rng.random_range(1..=4);
        let start: String = (0..length).map(|_| *PIECES.choose(&mut rng).unwrap()).collect();
        format!("{}n{index}", start.trim_start())
    };
    (0..12).map(random_name).collect()
}

/// Writes a table in which one edge with the name of its node connects each node to the ground.
fn write_edges(folder: &Path, names: &[String]) {
    let mut table = csv::Writer::from_path(folder.join("edges.csv")).unwrap();
    table.write_record(["from", "to", "ohm", "name", "limit"]).unwrap();
    for name in names {
        table.write_record([name, "ground", "1", name, "0.5"]).unwrap();
    }
}

fn weir(folder: &Path, arguments: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_weir"));
    command.current_dir(folder).args(arguments).output().unwrap()
}

/// Returns all that a command has printed, after checking that a terminal would only display it.
#[track_caller]
fn displayed(output: &Output) -> String {
    let text = String::from_utf8([&output.stdout[..], &output.stderr].concat()).unwrap();
    let is_active = |letter: char| letter.is_control() || letter == '\u{202e}';
    assert!(!text.replace(['\n', '\t'], "").contains(is_active), "{text:?}");
    text
}

#[test]
fn random_names_control_no_terminal_and_keep_their_value_in_json() {
    let folder = tempfile::tempdir().unwrap();
    for seed in 0..8 {
        let names = random_names(seed);
        write_edges(folder.path(), &names);
        let injection = format!("--inject={}=1", names[0]);
        let run = |command: &str, flags: &[&str]| {
            let arguments = [command, "edges.csv", "--ground", "ground", &injection];
            weir(folder.path(), &[&arguments, flags].concat())
        };

        let report = displayed(&run("solve", &[]));
        let rows = report.lines().skip_while(|line| !line.ends_with("potential ")).skip(1);
        assert_eq!(rows.filter(|row| !row.contains("ground")).count(), names.len(), "{report}");

        let report: Value = serde_json::from_str(&displayed(&run("solve", &["--json"]))).unwrap();
        let nodes = report["potentials"].as_array().unwrap().iter().map(|node| &node["node"]);
        assert_eq!(json!(Vec::from_iter(nodes.filter(|node| *node != "ground"))), json!(names));

        for flags in [&[][..], &["--json"]] {
            assert!(displayed(&run("what-if", flags)).contains("n0"));
        }
    }
}

#[test]
fn errors_and_file_names_control_no_terminal() {
    let folder = tempfile::tempdir().unwrap();
    let name = "a\x1b[2J\r\u{9b}.mtx";
    let matrix = "%%MatrixMarket matrix coordinate real general\n1 1 1\n1 1 2\n";
    fs::write(folder.path().join(name), matrix).unwrap();
    fs::write(folder.path().join("bad.csv"), format!("from,to,ohm\na,b,\"{name}\"\n")).unwrap();

    for arguments in [
        &["solve", name][..],
        &["solve", name, "-o", "-"],
        &["analyze", name],
        &["restore", "--list", name],
        &["solve", "bad.csv", "--inject", "a=1"],
        &["solve", "--tolerance", name],
    ] {
        assert!(displayed(&weir(folder.path(), arguments)).contains(".mtx"), "{arguments:?}");
    }
}

#[test]
fn random_names_are_no_formulas_and_can_be_recovered() {
    let folder = tempfile::tempdir().unwrap();
    let is_formula = |cell: &str| cell.starts_with(['=', '+', '-', '@', '＝']);
    for seed in 0..16 {
        let mut names = random_names(seed);
        names.extend(["=1+1", "'=1+1", "'a"].map(str::to_owned));
        write_edges(folder.path(), &[&names[..], &["-1".to_owned()]].concat());
        let arguments = ["solve", "edges.csv", "--ground=ground", "--inject=-1=2", "-o", "x.csv"];
        assert!(weir(folder.path(), &arguments).status.success());

        let text = fs::read_to_string(folder.path().join("x.csv")).unwrap();
        let rows = csv::Reader::from_reader(text.as_bytes()).into_records().map(Result::unwrap);
        let mut cells = Vec::from_iter(rows.map(|row| row[0].to_owned()));
        cells.retain(|cell| cell != "ground");
        assert_eq!(cells.pop().unwrap(), "-1", "a number stays as it is");
        assert_eq!(cells.len(), names.len());
        for (cell, name) in cells.iter().zip(&names) {
            assert!(!is_formula(cell), "{cell:?}");
            let is_prefixed = *cell == format!("'{name}");
            assert!(cell == name || is_prefixed, "{cell:?} for {name:?}");
            assert!(!is_prefixed || name.contains(['=', '+', '-', '@', '＝']), "{cell:?}");
        }
        assert_eq!(cells[12..], ["'=1+1", "''=1+1", "'a"]);

        for delimiter in *b";\t" {
            let mut reader = csv::ReaderBuilder::new();
            let reader = reader.delimiter(delimiter).from_reader(text.as_bytes());
            // A row with more cells than the header is an error.
            assert!(reader.into_records().all(|row| row.is_ok()), "{text:?}");
        }
    }
}

#[test]
fn name_forges_no_line_of_the_log() {
    let name = "WEIR_A\nforged\r\x1b[2J\u{9b}";
    for format in ["text", "json"] {
        let mut server = start(&format!("--store none --log-format {format}"), &[(name, "1")]);
        let mut lines = server.stderr().lines().map(Result::unwrap);
        let line = lines.find(|line| line.contains("WEIR_A")).unwrap();
        assert!(line.contains("forged") && !line.contains(char::is_control), "{line:?}");
        if format == "json" {
            let event: Value = serde_json::from_str(&line).unwrap();
            assert!(event["message"].as_str().unwrap().contains(name), "{event}");
        }
    }
}

#[test]
fn forwarded_host_is_used_only_if_it_is_a_host() {
    let server = start("--store none --no-auth", &[]);
    let direct = format!("http://{}", server.address);
    for (header, value, expected) in [
        ("x-forwarded-host", "weir.example:8443", "http://weir.example:8443"),
        ("x-forwarded-host", "[::1]:80", "http://[::1]:80"),
        ("x-forwarded-host", r#"a" error="b"#, &direct),
        ("forwarded", r#"host=a\b"#, &direct),
        ("x-forwarded-proto", r#"a"b"#, &direct),
    ] {
        let headers =
            [("content-type", "application/json"), ("accept", "text/plain"), (header, value)];
        let created =
            request(server.address, "POST /api/v1/sessions", &headers, IDENTITY.as_bytes());
        let url = created.text();
        assert!(url.starts_with(&format!("{expected}/api/v1/sessions/")), "{url}");
    }
}
