//! Long browser sessions on the start page: reloads, server restarts, API keys and signed links.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use serde_json::{Value, json};

use super::{number, run_script};
use crate::http::process::Process;

#[test]
fn start_page_resumes_its_session_and_shows_other_sessions() {
    let dir = tempfile::tempdir().unwrap();
    let store = dir.path().join("sessions");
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
    let observed: Value = serde_json::from_str(&lines.next().unwrap()).unwrap();
    assert!(node.wait().unwrap().success());
    assert_eq!(observed["errors"], json!([]));
    assert_eq!(observed["reloaded"], observed["raised"], "a page that is loaded again goes on");
    assert_eq!(observed["after_reload"], 1, "and opens no second session");
    assert_eq!(
        observed["restarted"]["id"], observed["raised"]["id"],
        "as after a restart of its server"
    );
    assert!(number(&observed["restarted"]["x"]) > number(&observed["raised"]["x"]), "{observed}");
    let own: Vec<f64> = serde_json::from_value(observed["own"]["x"].clone()).unwrap();
    assert!(
        own.iter().zip([2.5, 4.0, 3.5]).all(|(x, expected)| (x - expected).abs() < 1e-7),
        "{own:?}"
    );
    assert_eq!(observed["own"]["can_change"], true);
    assert!(observed["refusal"].as_str().unwrap().contains("/vector/0"), "{observed}");
    let expected_foreign = json!({"x": [1, 2], "kind": "profile", "can_change": false});
    assert_eq!(observed["looked_at"], expected_foreign, "a session of others is only looked at");
    assert!(number(&observed["taken"]["x"]) > 2.0, "unless one asks for more: {observed}");
}

#[test]
fn start_page_respects_key_and_link_permissions_and_survives_key_revocation() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("access.yaml");
    let file = file.to_str().unwrap();
    let create_key = |name: &str, permissions: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_weir"));
        let output = command
            .args(["key", "--name", name, "--permissions", permissions, "--add", file])
            .output();
        String::from_utf8(output.unwrap().stdout).unwrap().trim().to_owned()
    };
    let grants = [("first", "solve,change"), ("next", "solve,change"), ("reader", "read")];
    let keys = grants.map(|(name, permissions)| create_key(name, permissions));
    let meter = create_key("meter", "change");
    // The limits are those that every key has.
    let server = Process::start(&["--access", file]);
    let url = format!("http://{}/", server.address);
    let [first, next, reader] = &keys;
    let observed = run_script("start_page_access.mjs", &[&url, file, first, next, reader, &meter]);
    assert_eq!(observed["errors"], json!([]));
    assert_eq!(observed["violations"], json!([]), "axe finds nothing");
    assert_eq!(observed["refused"], json!([]), "no limit is met, whatever is changed");
    assert_eq!(observed["locked"], json!(["enter"]), "without a key nothing else is offered");
    assert!(number(&observed["changes"]["raised"]) > 1e-3, "{observed}");
    assert_eq!(observed["reloaded"], json!({"is_same": true, "is_asked": false}));
    let shared = json!({"offered": ["hand", "course", "stage"], "can_change": false});
    assert_eq!(observed["shared"], shared, "a guest sees the session, and that alone");
    let ended = &observed["ended"];
    assert_eq!(ended["is_still_seen"], true);
    let sequences: Vec<u64> = serde_json::from_value(ended["heard"].clone()).unwrap();
    assert!(sequences.len() > 6, "three changes were made without the page: {sequences:?}");
    assert!(
        sequences.windows(2).all(|pair| pair[1] == pair[0] + 1),
        "nothing is missing: {sequences:?}"
    );
    let read = &observed["read"];
    assert_eq!(read["shown"], true, "who may open nothing sees what others have open");
    let is_offered = |phase: &str, control: &str| {
        read[phase].as_array().unwrap().iter().any(|part| part == control)
    };
    assert!(is_offered("offered", "take") && !is_offered("then", "take"), "{read}");
    assert!(!is_offered("then", "Power grid") && !is_offered("then", "own"), "{read}");
    let program = observed["program"].as_str().unwrap();
    assert!(program.contains("/costs") && !program.contains("/solution"), "{program}");
    let command = observed["interface_page"]["command"].as_str().unwrap();
    assert!(command.contains(&format!("'authorization: Bearer {next}'")), "{command}");
    assert_eq!(observed["interface_page"]["lists"], true, "and it works");
    assert_eq!(observed["forgotten"], Value::Null);
}
