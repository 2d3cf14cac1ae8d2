//! The generated manifests are current. `tests/tools/deploy/kubernetes.rs` runs their commands.

use std::fs;

use super::edited;
use crate::support::deploy::{WORKFLOW, run_workflow, stdout};

#[test]
fn example_manifests_are_current() {
    let generated = stdout(run_workflow(WORKFLOW, &["--kubernetes"]));
    let hint = "run `weir workflow deploy/workflow.yaml --kubernetes > deploy/kubernetes.yaml`";
    assert!(generated == include_str!("../../../deploy/kubernetes.yaml"), "{hint}");
}

#[test]
fn secrets_neither_revive_a_revoked_key_nor_lose_a_validator_list() {
    let dir = tempfile::tempdir().unwrap();
    let read = |file: &str| fs::read_to_string(dir.path().join(file)).unwrap();
    let run = |text: &str| run_workflow(text, &["--secrets", dir.path().to_str().unwrap()]);
    assert!(String::from_utf8(run(WORKFLOW).stderr).unwrap().contains("redis-password"));
    assert_eq!(run(WORKFLOW).stderr, b"");

    let list = read("validators.json");
    let notice = run(&edited(&[("replicas: 3", "replicas: 4")]));
    let notice = String::from_utf8(notice.stderr).unwrap();
    assert_eq!(read(notice.split_whitespace().last().unwrap()), list);

    let key = read("admin.key");
    let access = read("access.yaml");
    fs::remove_file(dir.path().join("admin.key")).unwrap();
    assert_eq!(run(WORKFLOW).status.code(), Some(2), "the old key would remain valid");
    fs::write(dir.path().join("admin.key"), &key).unwrap();
    let revoked = Vec::from_iter(access.lines().filter(|line| !line.contains("admin")));
    fs::write(dir.path().join("access.yaml"), revoked.join("\n")).unwrap();
    assert_eq!(run(WORKFLOW).status.code(), Some(2), "the key has been revoked");
    fs::remove_file(dir.path().join("admin.key")).unwrap();
    assert!(run(WORKFLOW).status.success());
    assert_ne!(read("admin.key"), key);
}
