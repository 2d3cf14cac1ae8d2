//! Tests of the export of a history, and of its replay into another session.

use std::io::Read;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};

use super::Server;
use crate::support::http::client::get;
use crate::support::http::history::{RecordedLines, open_blank};
use crate::support::http::inputs::{input_report, plant};
use crate::support::http::networks::Session;
use crate::support::http::request_memory::diagonal_system;

/// Returns an update of `plant`. Additions that cancel leave rounding errors, which a replay must share.
fn random_update(rng: &mut ChaCha8Rng) -> Value {
    let row = rng.random_range(0..2);
    let value = [0.1, 0.2, -0.1, -0.2, -0.3, 0.3][rng.random_range(0..6)];
    match rng.random_range(0..5) {
        0 => json!({"delta_costs": {"indices": [row], "values": [value]}}),
        1 => json!({"inputs": {"solar": value}}),
        2 => input_report(&format!("meter-{row}"), json!({"load": value})),
        _ => json!({"delta_matrix": {"rows": [0], "cols": [1], "values": [value]}}),
    }
}

#[test]
fn replay_of_any_range_gives_the_system_at_its_end_bit_for_bit() {
    let mut server = Server::start();
    let mut rng = ChaCha8Rng::seed_from_u64(4);
    let mut session = Session::open(server.process.address, &plant(json!({"history": "1h"})));
    let mut systems = vec![];
    for step in 0..60 {
        let version = session.apply("/costs", random_update(&mut rng))["system_version"].take();
        systems.push((version, session.bare_system("")));
        if step == 20 {
            session.put("/outputs", json!({"outputs": [{"name": "sum", "indices": [0, 1], "values": [1, 1], "max": 2}]}));
        } else if step == 40 {
            server.crash_and_restart();
            session.0 = server.process.address;
        }
    }

    let copy = open_blank(session.0);
    for _ in 0..20 {
        let first = rng.random_range(0..systems.len());
        let (to, expected) = &systems[rng.random_range(first..systems.len())];
        let range = format!("?from={}&to={to}", systems[first].0);
        let response = copy.replay(&session.history(&range));
        assert!(response.status == 200, "{range}: {}", response.text());
        assert_eq!(copy.bare_system(""), *expected, "{range}");
    }
}

#[test]
fn replay_of_a_network_raises_the_same_alarms() {
    let server = Server::start();
    let mut lines = RecordedLines::open(server.process.address, 5);
    lines.update(300);
    lines.replace();
    lines.update(300);
    let numbers =
        lines.session.history_lines("").into_iter().map(|mut line| line["system_version"].take());
    assert_eq!(Vec::from_iter(numbers), Vec::from_iter(0..=601));

    assert_eq!(lines.session.history("?from=2001-01-01T00:00:00Z"), lines.session.history(""));

    let copy = open_blank(server.process.address);
    assert_eq!(copy.replay(&lines.session.history("")).json()["applied"], 602);
    assert_eq!(copy.bare_system(""), lines.session.bare_system(""));

    let changes = |session: &Session| {
        let alarms = session.alarms().into_iter().filter(|alarm| alarm["kind"] == "state");
        Vec::from_iter(alarms.map(|alarm| [alarm["output"].clone(), alarm["state"].clone()]))
    };
    assert!(changes(&copy).len() > 20);
    assert_eq!(changes(&copy), changes(&lines.session));
}

#[test]
fn file_from_an_editor_replays_and_a_bad_line_is_named() {
    let server = Server::start();
    let mut lines = RecordedLines::open(server.process.address, 6);
    lines.update(3);
    let history = lines.session.history("");
    let copy = open_blank(server.process.address);
    let blank = copy.bare_system("");

    for (text, expected) in [
        (format!("{history}{{\"update\""), "line 5"),
        (format!("{history}{{}}\n"), "line 5"),
        (history.split_once('\n').unwrap().1.to_owned(), "must start with"),
        (String::new(), "must start with"),
    ] {
        let problem = copy.replay(&text).json();
        assert!(problem["detail"].as_str().unwrap().contains(expected), "{problem}");
        assert_eq!(copy.bare_system(""), blank);
    }

    let edited = format!("\u{feff}{}", history.replace('\n', "\r\n\r\n").trim_end());
    assert_eq!(copy.replay(&edited).json()["applied"], 4);
    assert_eq!(copy.bare_system(""), lines.session.bare_system(""));
}

#[test]
fn export_whose_segments_are_removed_fails_instead_of_ending_early() {
    const ORDER: usize = 40_000;
    const REPLACEMENTS: usize = 12;
    let server = Server::start();
    let session = Session::open(server.process.address, &plant(json!({"history": "1h"})));
    // The export must not fit into the buffers of its connection.
    let mut system = diagonal_system(ORDER);
    system["vector"] = json!(vec![1.0 / 3.0; ORDER]);
    for _ in 0..REPLACEMENTS {
        assert_eq!(session.put("/system", system.clone())["status"], "accepted");
    }
    session.apply("/costs", json!({"delta_costs": {"indices": [0], "values": [1]}}));

    let mut export = get(session.0, &format!("{}/history", session.1)).unchecked();
    session.change_options(json!({"history": 0}));
    let mut text = String::new();
    let is_whole = export.read_to_string(&mut text).is_ok();
    assert!(
        !is_whole || text.lines().count() == REPLACEMENTS + 2,
        "{} lines",
        text.lines().count()
    );
}
