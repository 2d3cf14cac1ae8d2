//! How a server starts that others can reach, and what it remembers of whose sessions it had.

use std::fs;
use std::process::Command;

use serde_json::json;

use crate::http::access::{Key, UNLIMITED, text_of};
use crate::http::client::request;
use crate::http::process::Process;
use crate::http::systems::poisson;

#[test]
fn beyond_this_machine_a_server_starts_only_if_it_is_said_who_may_use_it() {
    let serve = |arguments: &[&str], key: Option<&str>| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_weir"));
        command.args(["serve", "--bind", "0.0.0.0:0", "--store", "none"]).args(arguments);
        let output = command.envs(key.map(|key| ("WEIR_KEY", key))).output().unwrap();
        (output.status.code(), String::from_utf8(output.stderr).unwrap())
    };
    for (arguments, key, said) in [
        (&[][..], None, "weir key --name me --permissions admin --add access.yaml"),
        (&[], Some("secret"), "WEIR_KEY has fewer than 20 characters"),
        (&["--access", "nowhere.yaml"], None, "nowhere.yaml does not say who may use the server"),
    ] {
        let (code, complaint) = serve(arguments, key);
        assert_eq!(code, Some(2), "{complaint}");
        assert!(complaint.contains(said), "{complaint}");
    }
    let anywhere = "0.0.0.0:0".parse().unwrap();
    let open = Process::start_at(anywhere, &["--store", "none", "--no-auth"]);
    let here = ([127, 0, 0, 1], open.address.port()).into();
    assert_eq!(request(here, "GET /api/v1/status", &[], b"").status, 200);
}

#[test]
fn sessions_are_still_their_tenants_after_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let [access, store] = ["access.yaml", "store"].map(|name| folder.path().join(name));
    let [anna, eve] = ["grid", "heat"].map(|tenant| Key::new("a", tenant, "solve"));
    fs::write(&access, text_of(&[&anna, &eve], UNLIMITED)).unwrap();
    let arguments = ["--access", access.to_str().unwrap(), "--store", store.to_str().unwrap()];
    let arguments = [&arguments[..], &["--durability", "sync"]].concat();
    let ask = |server: &Process, line: &str, key: &Key, body: &str| {
        let (bearer, json) = (key.header(), ("content-type", "application/json"));
        request(server.address, line, &[("authorization", &bearer), json], body.as_bytes())
    };
    let mut server = Process::start(&arguments);
    let body = poisson(6, "hybrid", json!({ "live": true }));
    let opened = ask(&server, "POST /api/v1/sessions", &anna, &body).json();
    let path = format!("/api/v1/sessions/{}", opened["session_id"].as_str().unwrap());
    server.kill();
    let server = Process::start(&arguments);
    for method in ["GET", "DELETE"] {
        assert_eq!(ask(&server, &format!("{method} {path}"), &eve, "").status, 404);
    }
    let listed = |key| ask(&server, "GET /api/v1/status", key, "").json()["sessions"].clone();
    assert_eq!(listed(&eve), json!([]));
    assert_eq!(listed(&anna)[0]["tenant"], "grid");
    assert_eq!(ask(&server, &format!("GET {path}"), &anna, "").status, 200);
}
