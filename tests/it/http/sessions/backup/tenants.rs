//! Tests that a backup has the keys and feeds of every tenant, even of one without a session.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::json;

use super::{INCOMPLETE, REJECTED, SUCCESS, VERSION_2};
use crate::support::http::backup::{command, create, list, run};
use crate::support::http::client::{get, request};
use crate::support::http::process::Process;
use crate::support::http::reports::{agent, join, write_agent_list};
use crate::support::http::saved_stores::{
    FIRST_FORMAT_WITH_INPUTS, copy_folder, saved_file, saved_formats,
};
use crate::support::http::server::TestServer;
use crate::support::http::systems::IDENTITY;
use crate::support::http::whole_backup::{Tenants, assert_restored, populate};

fn start(tenants: &Tenants, store: &str, flags: &[&str]) -> Process {
    let store = if store == "none" { store.to_owned() } else { tenants.path(store) };
    Process::start(&[&["--store", &store, "--access", &tenants.path("access")], flags].concat())
}

/// Returns the name of each item in a backup, with its first count.
fn counts(file: impl AsRef<Path>) -> Vec<String> {
    list(file.as_ref()).iter().map(|row| row[..2].join(" ")).collect()
}

#[test]
fn keys_and_feeds_of_all_tenants_are_listed_and_restored() {
    for [from, to] in [["source", "none"], ["none", "target"]] {
        let tenants = Tenants::new();
        let source = start(&tenants, from, &[]);
        populate(source.address);
        tenants.back_up_unlisted(source.address, SUCCESS);
        assert_eq!(
            counts(tenants.path("backup")),
            [
                "grid/city 1",
                "feed:grid/prices 2",
                "feed:r&d+west/prices 2",
                "keys:grid 1",
                "keys:heat 1"
            ]
        );

        let target = start(&tenants, to, &[]);
        tenants.run("restore", target.address, SUCCESS);
        assert_restored(target.address);
    }
}

#[test]
fn version_2_is_restored_at_startup_durably_and_only_once() {
    let tenants = Tenants::new();
    start(&tenants, "store", &["--restore", VERSION_2]).kill();
    assert_restored(start(&tenants, "store", &["--restore", VERSION_2]).address);
}

#[test]
fn server_does_not_start_with_the_keys_and_feeds_of_an_interrupted_restore() {
    let tenants = Tenants::new();
    let mut server = Process::start(&["--store", &tenants.path("store")]);
    let mut restore = command("restore", Path::new(VERSION_2), server.address);
    assert!(restore.args(["--only", "feed:grid/prices"]).status().unwrap().success());
    server.kill();

    let mut serve = std::process::Command::new(env!("CARGO_BIN_EXE_weir"));
    serve.args(["serve", "--bind", "127.0.0.1:0", "--store", &tenants.path("store")]);
    let output = serve.args(["--restore", VERSION_2]).output().unwrap();
    assert_eq!(output.status.code(), Some(REJECTED), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("grid/city"), "{output:?}");
}

/// Returns a backup that has only the keys of `north` and `south`.
fn back_up_keys(tenants: &Tenants) -> PathBuf {
    let source = TestServer::start();
    join(source.address, "north", 1);
    join(source.address, "south", 2);
    let file = PathBuf::from(tenants.path("backup"));
    run("backup", &file, source.address, SUCCESS);
    file
}

#[test]
fn restart_with_the_same_flag_does_not_register_a_removed_key_again() {
    let tenants = Tenants::new();
    back_up_keys(&tenants);
    let flags = ["--store", &tenants.path("store"), "--restore", &tenants.path("backup")];
    let mut server = Process::start(&flags);
    assert_eq!(request(server.address, "DELETE /api/v1/swarm/agents/north", &[], b"").status, 204);
    server.kill();

    let server = Process::start(&flags);
    let registered = get(server.address, "/api/v1/swarm/agents").json();
    assert_eq!(registered["agents"], json!([agent("south", 2)]));
}

#[test]
fn restore_replaces_no_key_and_names_those_that_it_skips() {
    let tenants = Tenants::new();
    let file = back_up_keys(&tenants);
    let registered = |server| get(server, "/api/v1/swarm/agents").json()["agents"].take();

    let target = TestServer::start();
    run("backup", &file, target.address, REJECTED);
    join(target.address, "north", 7);
    let warnings = run("restore", &file, target.address, SUCCESS);
    assert!(warnings.contains("north") && !warnings.contains("south"), "{warnings}");
    assert_eq!(registered(target.address), json!([agent("north", 7), agent("south", 2)]));

    let target = TestServer::start();
    join(target.address, "east", 2);
    assert!(run("restore", &file, target.address, INCOMPLETE).contains("keys:default"));
    assert_eq!(registered(target.address), json!([agent("east", 2)]));

    let agents = write_agent_list(file.parent().unwrap(), json!([agent("east", 1)]));
    let target = Process::start(&["--store", "none", "--agents", &agents]);
    assert!(run("restore", &file, target.address, SUCCESS).contains("south"));
}

#[test]
fn backup_with_only_sessions_is_version_1() {
    let tenants = Tenants::new();
    let file = PathBuf::from(tenants.path("backup"));
    let server = TestServer::start();
    let version = || {
        run("backup", &file, server.address, SUCCESS);
        let text = fs::read_to_string(&file).unwrap();
        serde_json::from_str::<serde_json::Value>(text.lines().next().unwrap()).unwrap()["version"]
            .take()
    };
    create(server.address, "", IDENTITY);
    assert_eq!(version(), 1);
    join(server.address, "north", 1);
    assert_eq!(version(), 2);
}

#[test]
fn saved_folder_of_each_format_is_backed_up_with_its_keys_and_feeds() {
    for format in saved_formats() {
        let tenants = Tenants::new();
        let store = tenants.path("store");
        copy_folder(&saved_file(format, "folder"), Path::new(&store));
        let server = Process::start(&["--store", &store, "--max-session-duration", "200000h"]);
        tenants.run("backup", server.address, SUCCESS);

        let mut expected = vec!["feed:default/prices 1", "keys:default 1"];
        if format >= FIRST_FORMAT_WITH_INPUTS {
            expected.insert(1, "feed:default/readings 1");
        }
        let mut items = counts(tenants.path("backup"));
        let sessions = items.extract_if(.., |item| item.starts_with("default/")).count();
        assert_eq!(items, expected);
        assert_eq!(sessions, if format >= FIRST_FORMAT_WITH_INPUTS { 7 } else { 5 });
    }
}

#[test]
fn earlier_roster_fails_the_backup_unless_its_tenant_is_known() {
    let tenants = Tenants::new();
    let server = start(&tenants, "store", &[]);
    let file_name = |tenant: &str| format!("agents-{}", blake3::hash(tenant.as_bytes()));
    let earlier = saved_file(16, "folder").join(file_name("default"));
    fs::copy(earlier, Path::new(&tenants.path("store")).join(file_name("heat"))).unwrap();

    assert!(tenants.back_up_unlisted(server.address, INCOMPLETE).contains(&file_name("heat")));
    tenants.run("backup", server.address, SUCCESS);
    assert_eq!(counts(tenants.path("backup")), ["keys:heat 1"]);
}
