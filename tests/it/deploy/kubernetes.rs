//! The generated manifests are current. `tests/tools/deploy/kubernetes.rs` runs their commands.

use std::fs;

use serde_json::Value;

use super::edited;
use crate::support::deploy::{WORKFLOW, run_workflow, stdout};

#[test]
fn example_manifests_are_current() {
    let generated = stdout(run_workflow(WORKFLOW, &["--kubernetes"]));
    let hint = "run `weir workflow deploy/workflow.yaml --kubernetes > deploy/kubernetes.yaml`";
    assert!(generated == include_str!("../../../deploy/kubernetes.yaml"), "{hint}");
}

#[test]
fn nodes_without_a_ledger_have_a_volume_for_their_recovery_folder() {
    let workflow =
        edited(&[("mechanism: byzantine", "mechanism: none"), ("fault_tolerance: 0.33", "")]);
    let manifests = stdout(run_workflow(&workflow, &["--kubernetes"]));
    let objects = manifests.split("\n---\n").map(|text| serde_saphyr::from_str(text).unwrap());
    let deployments =
        Vec::from_iter(objects.filter(|object: &Value| object["kind"] == "Deployment"));
    assert_eq!(deployments.len(), 3);

    for deployment in deployments {
        let pod = &deployment["spec"]["template"]["spec"];
        let container = &pod["containers"][0];
        let mut arguments = container["args"].as_array().unwrap().iter();
        let folder = arguments.find_map(|flag| flag.as_str()?.strip_prefix("--recovery-dir="));
        let mut mounts = container["volumeMounts"].as_array().unwrap().iter();
        let has_folder =
            |mount: &&Value| folder.unwrap().starts_with(mount["mountPath"].as_str().unwrap());
        let mount = mounts.find(has_folder).unwrap();
        let mut volumes = pod["volumes"].as_array().unwrap().iter();
        let volume = volumes.find(|volume| volume["name"] == mount["name"]).unwrap();
        assert!(volume["emptyDir"].is_object() && mount["readOnly"].is_null(), "{pod}");
    }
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
