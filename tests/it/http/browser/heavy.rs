//! Long browser sessions on the start page: reloads, server restarts, API keys and signed links.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use serde_json::{Value, json};

use super::{number, run};
use crate::http::process::Process;

#[test]
fn the_start_page_keeps_its_session_and_shows_those_of_others() {
    let folder = tempfile::tempdir().unwrap();
    let store = folder.path().join("sessions");
    let arguments = ["--store", store.to_str().unwrap()];
    let mut server = Process::start(&arguments);
    let address = server.address;
    let mut node = Command::new("node")
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .args(["tests/browser/start_page_sessions.mjs", &format!("http://{address}/")])
        .stdout(Stdio::piped())
        .spawn()
        .expect("node is installed: `.ci/run setup` sees to it");
    let mut lines = BufReader::new(node.stdout.take().unwrap()).lines().map(Result::unwrap);
    assert_eq!(lines.next().as_deref(), Some("ready"));
    server.signal("-TERM");
    assert!(server.wait().unwrap().success());
    let _server = Process::start_at(address, &arguments);
    let seen: Value = serde_json::from_str(&lines.next().unwrap()).unwrap();
    assert!(node.wait().unwrap().success());
    assert_eq!(seen["errors"], json!([]));
    assert_eq!(seen["reloaded"], seen["raised"], "a page that is loaded again goes on");
    assert_eq!(seen["after_reload"], 1, "and opens no second session");
    assert_eq!(seen["restarted"]["id"], seen["raised"]["id"], "as after a restart of its server");
    assert!(number(&seen["restarted"]["x"]) > number(&seen["raised"]["x"]), "{seen}");
    let own: Vec<f64> = serde_json::from_value(seen["own"]["x"].clone()).unwrap();
    assert!(own.iter().zip([2.5, 4.0, 3.5]).all(|(x, right)| (x - right).abs() < 1e-7), "{own:?}");
    assert_eq!(seen["own"]["can_change"], true);
    assert!(seen["refusal"].as_str().unwrap().contains("/vector/0"), "{seen}");
    let theirs = json!({"x": [1, 2], "kind": "profile", "can_change": false});
    assert_eq!(seen["looked_at"], theirs, "a session of others is only looked at");
    assert!(number(&seen["taken"]["x"]) > 2.0, "unless one asks for more: {seen}");
}

#[test]
fn the_start_page_does_what_a_key_or_a_link_allows_and_outlasts_its_key() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("access.yaml");
    let file = file.to_str().unwrap();
    let key = |name: &str, may: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_weir"));
        let made =
            command.args(["key", "--name", name, "--permissions", may, "--add", file]).output();
        String::from_utf8(made.unwrap().stdout).unwrap().trim().to_owned()
    };
    let rights = [("first", "solve,change"), ("next", "solve,change"), ("reader", "read")];
    let keys = rights.map(|(name, may)| key(name, may));
    let meter = key("meter", "change");
    // The limits are those that every key has.
    let server = Process::start(&["--access", file]);
    let url = format!("http://{}/", server.address);
    let [first, next, reader] = &keys;
    let seen = run("start_page_access.mjs", &[&url, file, first, next, reader, &meter]);
    assert_eq!(seen["errors"], json!([]));
    assert_eq!(seen["violations"], json!([]), "axe finds nothing");
    assert_eq!(seen["refused"], json!([]), "no limit is met, whatever is changed");
    assert_eq!(seen["locked"], json!(["enter"]), "without a key nothing else is offered");
    assert!(number(&seen["changes"]["raised"]) > 1e-3, "{seen}");
    assert_eq!(seen["reloaded"], json!({"is_same": true, "is_asked": false}));
    let shared = json!({"offered": ["hand", "course", "stage"], "can_change": false});
    assert_eq!(seen["shared"], shared, "a guest sees the session, and that alone");
    let ended = &seen["ended"];
    assert_eq!(ended["is_still_seen"], true);
    let heard: Vec<u64> = serde_json::from_value(ended["heard"].clone()).unwrap();
    assert!(heard.len() > 6, "three changes were made without the page: {heard:?}");
    assert!(heard.windows(2).all(|two| two[1] == two[0] + 1), "nothing is missing: {heard:?}");
    let read = &seen["read"];
    assert_eq!(read["shown"], true, "who may open nothing sees what others have open");
    let offered =
        |when: &str, what: &str| read[when].as_array().unwrap().iter().any(|part| part == what);
    assert!(offered("offered", "take") && !offered("then", "take"), "{read}");
    assert!(!offered("then", "Power grid") && !offered("then", "own"), "{read}");
    let program = seen["program"].as_str().unwrap();
    assert!(program.contains("/costs") && !program.contains("/solution"), "{program}");
    let command = seen["interface_page"]["command"].as_str().unwrap();
    assert!(command.contains(&format!("'authorization: Bearer {next}'")), "{command}");
    assert_eq!(seen["interface_page"]["lists"], true, "and it works");
    assert_eq!(seen["forgotten"], Value::Null);
}
