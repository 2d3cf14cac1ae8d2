//! Tests of the folder store, and of the errors for invalid store URLs.

mod feeds;
mod simulated;

use std::process::Command;

use weir_store::folder::FolderStorage;

use crate::support::http::process::STATE_HOME;
use crate::support::storage::check_contract;

#[test]
fn folder_satisfies_storage_contract() {
    let directory = tempfile::tempdir().unwrap();
    check_contract(1 << 20, || Box::new(FolderStorage::open(directory.path()).unwrap()));
}

#[test]
fn errors_never_print_the_store_password() {
    let schemes = ["redis", "valkey", "redis+sentinel", "redis+unix"];
    let addresses = schemes.map(|scheme| {
        ["127.0.0.1:1/0", ":x/"].map(|host| format!("{scheme}://user:secret@{host}"))
    });
    let malformed = ["redis:/:secret@host:1", ":secret@host:1", "host:6379,password=secret"];
    for address in addresses.as_flattened().iter().map(String::as_str).chain(malformed) {
        // `--parent 0` is not the real parent process, so the server does not wait for Redis.
        let output = Command::new(env!("CARGO_BIN_EXE_weir"))
            .args(["serve", "--port", "0", "--parent", "0"])
            .env("WEIR_STORE", address)
            .env("XDG_STATE_HOME", STATE_HOME)
            .output()
            .unwrap();
        let stderr = String::from_utf8(output.stderr).unwrap();
        let is_valid = address == "redis://user:secret@127.0.0.1:1/0";
        assert_eq!(output.status.code(), Some(if is_valid { 0 } else { 2 }), "{stderr}");
        assert!(!stderr.is_empty() && !stderr.contains("secret"), "{stderr}");
    }
}

#[test]
fn store_password_is_rejected_on_the_command_line() {
    let urls = [
        "redis://:se/cret@127.0.0.1:1",
        "redis+sentinel://127.0.0.1:1/a?replicas=1&sentinel_password=cret",
    ];
    for command in [&["serve", "--port", "0", "--parent", "0"][..], &["cluster"]] {
        for url in urls {
            let mut weir = Command::new(env!("CARGO_BIN_EXE_weir"));
            let output = weir.args(command).args(["--store", url]).output().unwrap();
            let stderr = String::from_utf8(output.stderr).unwrap();
            assert_eq!(output.status.code(), Some(2), "{stderr}");
            assert!(stderr.contains("variable WEIR_STORE") && !stderr.contains("cret"), "{stderr}");
        }
    }
}
