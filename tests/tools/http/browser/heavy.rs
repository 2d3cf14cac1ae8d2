//! Long browser sessions: reloads, server restarts, dropped connections, API keys and signed links.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use rustix::process::Signal;
use serde_json::{Value, json};

use super::{create_key, number, run_in_browser, run_script};
use crate::support::http::process::Process;
use crate::support::http::server::TestServer;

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
        .expect("cannot run node; install it with `.ci/run setup`");
    let mut lines = BufReader::new(node.stdout.take().unwrap()).lines().map(Result::unwrap);
    assert_eq!(lines.next().as_deref(), Some("ready"));

    server.signal(Signal::TERM);
    assert!(server.wait().unwrap().success());
    let _server = Process::start_at(address, &arguments);

    let observed: Value = serde_json::from_str(&lines.next().unwrap()).unwrap();
    assert!(node.wait().unwrap().success());
    assert_eq!(observed["errors"], json!([]));

    assert_eq!(observed["reloaded"], observed["edited"], "a reload resumes the session");
    assert_eq!(observed["sessions_after_reload"], 1, "a reload opens no second session");
    assert_eq!(
        observed["restarted"]["id"], observed["edited"]["id"],
        "the page resumes its session after a server restart"
    );
    assert!(number(&observed["restarted"]["x"]) > number(&observed["edited"]["x"]), "{observed}");

    let own: Vec<f64> = serde_json::from_value(observed["uploaded"]["x"].clone()).unwrap();
    assert!(
        own.iter().zip([2.5, 4.0, 3.5]).all(|(x, expected)| (x - expected).abs() < 1e-7),
        "{own:?}"
    );
    assert_eq!(observed["uploaded"]["editable"], true);
    assert!(observed["upload_error"].as_str().unwrap().contains("/vector/0"), "{observed}");

    let expected_foreign = json!({"x": [1, 2], "kind": "profile", "editable": false});
    assert_eq!(
        observed["other_viewed"], expected_foreign,
        "another client's session is read-only by default"
    );
    assert!(
        number(&observed["other_edited"]["x"]) > 2.0,
        "the user can opt in to updating it: {observed}"
    );
}

#[test]
fn start_page_respects_key_and_link_permissions_and_survives_key_revocation() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("access.yaml");
    let file = file.to_str().unwrap();
    let grants = [("first", "solve,change"), ("next", "solve,change"), ("reader", "read")];
    let keys = grants.map(|(name, permissions)| create_key(file, name, permissions));
    let meter = create_key(file, "meter", "change");

    // The default rate limits apply.
    let server = Process::start(&["--access", file]);
    let url = format!("http://{}/", server.address);
    let [first, next, reader] = &keys;
    let observed = run_script("start_page_access.mjs", &[&url, file, first, next, reader, &meter]);

    assert_eq!(observed["errors"], json!([]));
    assert_eq!(observed["violations"], json!([]), "axe finds no accessibility violations");
    assert_eq!(observed["rate_limited"], json!([]), "no interaction exceeds a rate limit");
    assert_eq!(
        observed["signed_out_controls"],
        json!(["sign-in"]),
        "without an API key, only sign-in is shown"
    );

    assert!(number(&observed["updates"]["moved"]) > 1e-3, "{observed}");
    assert_eq!(observed["reloaded"], json!({"same_session": true, "prompts_for_key": false}));
    let controls = ["swarm", "screening", "editor", "history", "figure"];
    let shared = json!({"controls": controls, "editable": false});
    assert_eq!(observed["shared"], shared, "a signed link shows only its session, read-only");

    let ended = &observed["revoked"];
    assert_eq!(ended["picture_visible"], true);
    assert_eq!(ended["x"], ended["server_x"], "no update is missing");

    let read = &observed["reader"];
    assert_eq!(read["same_session"], true, "a read-only key can view existing sessions");
    let is_offered = |phase: &str, control: &str| {
        read[phase].as_array().unwrap().iter().any(|part| part == control)
    };
    assert!(
        is_offered("controls_before", "enable-editing")
            && !is_offered("controls_after", "enable-editing"),
        "{read}"
    );
    assert!(
        !is_offered("controls_after", "Power grid") && !is_offered("controls_after", "upload"),
        "{read}"
    );

    let program = observed["meter_snippet"].as_str().unwrap();
    assert!(program.contains("/costs") && !program.contains("/solution"), "{program}");
    assert_eq!(observed["linked_name"], "grid");
    assert_eq!(observed["key_after_sign_out"], Value::Null);
}

/// The script fails unless the browser's `x` equals the server's, bit for bit, at each checkpoint.
#[test]
fn manual_browser_example_stays_exact_across_dropped_connections() {
    let observed = run_in_browser(&TestServer::start(), "manual_example.mjs");
    assert_eq!((&observed["updates"], &observed["cuts"]), (&json!(1000), &json!(10)));
    assert_eq!(observed["connections"], 11, "{observed}");
    assert!(observed["gaps"].as_u64() >= Some(2), "long outages exceed the history: {observed}");
    assert_eq!(observed["sizes"], json!([150, 40, 60, 5]), "replacements resize the copy");
    assert!(observed["end"].as_str().unwrap().contains("deleted"), "{observed}");
    assert_eq!(observed["errors"], json!([]));
}

#[test]
fn start_page_explains_why_it_has_no_solution_and_recovers() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("access.yaml");
    let file = file.to_str().unwrap();
    let key = create_key(file, "owner", "solve,change");
    let server = Process::start(&["--access", file]);
    let url = format!("http://{}/", server.address);
    let observed = run_script("start_page_failures.mjs", &[&url, file, &key]);
    let text = |pointer: &str| observed.pointer(pointer).unwrap().as_str().unwrap().to_lowercase();

    assert_eq!(observed["errors"], json!([]));
    assert!(text("/unsolvable/status").contains(&text("/hint")), "{observed}");
    assert_eq!(observed["unsolvable"]["label"], "Last iterate");
    assert_eq!(observed["gap"]["shows_x"], false);
    let facts = text("/gap/facts");
    assert!(facts.contains("prices") && !facts.contains("passed"), "{facts}");
    for step in ["solvable", "replaced", "repaired"] {
        assert_eq!(observed[step]["label"], "Solution", "{step}");
        assert_eq!(observed[step]["shows_x"], true, "{step}");
    }
}
