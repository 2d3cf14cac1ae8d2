//! Schemathesis generates requests from the OpenAPI document and checks the responses against it.

use std::fs;
use std::process::Command;

use crate::http::access::{Key, UNLIMITED, text_of};
use crate::http::process::Process;

mod heavy {
    #[test]
    fn fuzzing_without_authentication_finds_nothing() {
        super::fuzz(&[], "none");
    }
}

#[test]
fn a_fuzzer_with_a_key_finds_nothing_and_none_without_one_is_let_in() {
    let folder = tempfile::tempdir().unwrap();
    let access = folder.path().join("access.yaml");
    let key = Key::new("fuzzer", "grid", "solve, change, metrics");
    fs::write(&access, text_of(&[&key], UNLIMITED)).unwrap();
    // It tries everything without the key, too, and with wrong ones.
    fuzz(&["--access", access.to_str().unwrap()], &key.key);
}

fn fuzz(serving: &[&str], key: &str) {
    let usual = ["--store", "none", "--max-session-duration", "2s"];
    let server = Process::start(&[&usual, serving].concat());
    let root = env!("CARGO_MANIFEST_DIR");
    let output = Command::new(format!("{root}/.tools/schemathesis/bin/schemathesis"))
        .current_dir(root)
        .args(["--config-file", "tests/schemathesis.toml", "run"])
        .arg(format!("http://{}/api/v1/openapi.json", server.address))
        .env("WEIR_FUZZER_KEY", key)
        .output()
        .expect("schemathesis is installed: `.ci/run setup` sees to it");
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{said}\n{}", String::from_utf8_lossy(&output.stderr));
}
