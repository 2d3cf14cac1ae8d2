//! Tests of validators running as real processes, and of offline verification of their quorum
//! certificates. `replicas.rs` tests the validators' copies of a system.

use std::fs;
use std::io::BufRead;
use std::process::Command;

use rustix::process::Signal;
use serde_json::{Value, json};

use super::node::{LONG_LEASE, NUMBERS_PER_EPOCH, Node};
use super::validators::{SYSTEM, ValidatorDir, WEIR, request_certificate, validator_fields};
use crate::support::http::client::{get, post_json, try_post_json};
use crate::support::http::systems::IDENTITY;
use crate::support::redis::Redis;
use crate::support::wait::eventually;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

/// Writes files to compare a certificate of [`SYSTEM`] with. `A`, `b`, `request.json` and `rows.json`
/// match the system, and `x.bin` matches the solution. `B`, `c` and `wrong.json` match nothing.
fn write_operands(dir: &ValidatorDir, certificate: &Value) {
    let array = "%%MatrixMarket matrix array real general\n";
    for (name, numbers) in [
        ("A", "2 2\n4\n1\n1\n3"),
        ("B", "2 2\n4\n1\n1\n4"),
        ("b", "2 1\n1\n2"),
        ("c", "3 1\n1\n2\n3"),
    ] {
        dir.write(name, format!("{array}{numbers}\n"));
    }

    dir.write("request.json", SYSTEM);
    dir.write("rows.json", "[[4, 1], [1, 3]]");
    dir.write("wrong.json", "[[4, 1], [1]]");

    let x = certificate["x"].as_array().unwrap().iter();
    let x: Vec<u8> = x.flat_map(|value| value.as_f64().unwrap().to_le_bytes()).collect();
    fs::write(dir.path().join("x.bin"), x).unwrap();
}

#[test]
fn certificate_verifies_offline_and_both_verifiers_detect_tampering() {
    let redis = Redis::start();
    let dir = ValidatorDir::new(4);
    let nodes = [0, 1, 2, 3].map(|index| dir.start(&redis, index, LONG_LEASE));
    let session = nodes[0].open(SYSTEM);
    let response = request_certificate(
        &nodes[2],
        &session,
        json!({ "nonce": "käse", "include_solution": true }),
    );
    dir.write("answer.json", &response);
    dir.write("certificate.json", &response["certificate"]);
    dir.write("solution.json", nodes[3].get(&format!("{session}/solution")).text());
    drop((nodes, redis));

    write_operands(&dir, &response["certificate"]);
    dir.write("ROWS.JSON", std::fs::read_to_string(dir.path().join("rows.json")).unwrap());
    dir.write("altered.json", response.to_string().replace("käse", "wurst"));
    for (args, code, text) in [
        ("answer.json --matrix request.json --vector request.json", 0, "vector      matches"),
        ("answer.json --matrix rows.json --solution x.bin", 0, "matrix      matches"),
        ("answer.json --matrix ROWS.JSON", 0, "matrix      matches"),
        ("answer.json --vector x.bin", 1, "the vector does not match"),
        ("answer.json --matrix wrong.json", 2, "/matrix/1"),
        ("altered.json", 1, "was modified"),
        (
            "answer.json --matrix A --vector b --nonce käse --tolerance 1e-8",
            0,
            "by 4 of 4 validators",
        ),
        ("certificate.json --matrix B", 1, "the matrix does not match version 0"),
        ("certificate.json --vector solution.json", 1, "the vector does not match"),
        ("certificate.json --solution b", 1, "the solution does not match"),
        (
            "certificate.json --vector c",
            1,
            "the vector has the wrong number of rows: expected 2, found 3",
        ),
        ("certificate.json --nonce other", 1, "expected nonce"),
        ("certificate.json --tolerance 1e-40", 1, "exceeds the tolerance 1e-40"),
        ("certificate.json --matrix missing", 2, "missing"),
        ("solution.json", 2, "expected a certificate"),
    ] {
        dir.assert_command(
            &format!("verify-certificate --validators validators.json --any-system {args}"),
            code,
            text,
        );
    }

    for args in ["", "--matrix A", "--vector b"] {
        let command = format!("verify-certificate answer.json --validators validators.json {args}");
        dir.assert_command(command.trim_end(), 2, "required");
    }

    let tampering = Command::new(format!("{ROOT}/.tools/python/bin/python"))
        .args(["-B", &format!("{ROOT}/tests/tools/http/swarm/altered_certificates.py"), WEIR])
        .current_dir(dir.path())
        .status()
        .unwrap();
    assert!(tampering.success());
}

#[test]
fn certification_waits_for_a_quorum() {
    let redis = Redis::start();
    let dir = ValidatorDir::new(4);
    let [owner, other] = [0, 1].map(|index| dir.start(&redis, index, LONG_LEASE));
    // The impostor has a validator's name and access to the store, but a different signing key.
    let foreign_dir = ValidatorDir::new(4);
    let _impostor = foreign_dir.start(&redis, 2, LONG_LEASE);
    let session = owner.open(SYSTEM);
    let response = request_certificate(&other, &session, json!({}));
    assert_eq!(
        validator_fields(&response, "outcome"),
        json!(["confirmed", "confirmed", "unreachable", "unreachable"])
    );
    assert_eq!(
        json!(["certified", "signed", "quorum", "certificate"].map(|field| &response[field])),
        json!([false, 2, 3, null])
    );
    dir.write("answer.json", &response);
    dir.assert_command(
        "verify-certificate answer.json --validators validators.json --any-system",
        1,
        "too few",
    );
    let problem = get(other.address, &format!("{session}/certificate?wait_ms=0")).json();
    assert_eq!(problem["type"], "/problems/no-quorum");
    assert!(problem["detail"].as_str().unwrap().starts_with("2 of 4"), "{problem}");

    let later = get(other.address, &format!("{session}/certificate?at_least=1&wait_ms=0")).json();
    assert_eq!(
        later["type"], "/problems/solution-not-ready",
        "no validator was asked to certify that version"
    );

    let mut frames = other.get(&format!("{session}/stream")).frames();
    let third = dir.start(&redis, 3, LONG_LEASE);
    let certified =
        json!({ "participating_nodes": 3, "agreement_level": 0.75, "certified_version": 0 });
    assert!(frames.any(|frame| frame["swarm_consensus"] == certified));
    other.add(&session, json!({}));
    let is_signal = |frame: &Value| frame["type"] == "convergence_signal";
    let signal = frames.find(|frame| is_signal(frame) && frame["settled_version"] == 1).unwrap();
    assert_eq!(
        [&signal["criteria"]["swarm_agreement"], &signal["current_state"]["swarm_consensus"]],
        [0.75; 2]
    );
    assert_eq!(
        third.get(&format!("{session}/certificate?settled=1")).json()["statement"]["system_version"],
        1
    );
    let listed = owner.get("/api/v1/swarm").json()["validators"].clone();
    assert_eq!(json!([listed[2]["address"], listed[3]["address"]]), json!([null, third.name()]));

    third.process.signal(Signal::STOP);
    let response = request_certificate(&owner, &session, json!({ "wait_ms": 300 }));
    assert_eq!(
        json!([response["certified"], validator_fields(&response, "outcome")[3]]),
        json!([false, "timed_out"])
    );
}

/// What a `convergence_signal` reports about the vote on one version.
#[derive(Debug, PartialEq)]
struct Vote {
    version: u64,
    /// The fraction of the validators that must agree, and the fraction that does.
    required: f64,
    agreement: f64,
    converged: bool,
}

fn next_signal(frames: &mut impl Iterator<Item = Value>) -> Value {
    frames.find(|frame| frame["type"] == "convergence_signal").unwrap()
}

fn next_vote(frames: &mut impl Iterator<Item = Value>) -> Vote {
    let signal = next_signal(frames);
    Vote {
        version: signal["settled_version"].as_u64().unwrap(),
        required: signal["criteria"]["swarm_agreement"].as_f64().unwrap(),
        agreement: signal["current_state"]["swarm_consensus"].as_f64().unwrap(),
        converged: signal["converged"].as_bool().unwrap(),
    }
}

/// Starts four validators that know each other.
fn start_four(redis: &Redis, dir: &ValidatorDir) -> [Node; 4] {
    let nodes = [0, 1, 2, 3].map(|index| dir.start(redis, index, LONG_LEASE));
    nodes[0].await_nodes(4);
    nodes
}

#[test]
fn signal_reports_the_agreement_of_its_own_version_with_two_of_four_validators_dead() {
    let redis = Redis::start();
    let dir = ValidatorDir::new(4);
    let [owner, _other, mut third, mut fourth] = start_four(&redis, &dir);
    let session = owner.open(SYSTEM);
    let mut frames = owner.get(&format!("{session}/stream")).frames();
    assert_eq!(next_signal(&mut frames)["converged"], true);

    third.kill();
    fourth.kill();
    owner.add(&session, json!({}));
    let is_update =
        |frame: &Value| frame["type"] == "iteration_update" && frame["system_version"] == 1;
    let settled = frames.find(|frame| is_update(frame) && frame["settled_version"] == 1).unwrap();
    assert_eq!(
        settled["swarm_consensus"],
        json!({ "participating_nodes": null, "agreement_level": null, "certified_version": 0 })
    );
    assert_eq!(
        next_vote(&mut frames),
        Vote { version: 1, required: 0.75, agreement: 0.5, converged: false }
    );
    assert_eq!(
        frames.find(is_update).unwrap()["swarm_consensus"],
        json!({ "participating_nodes": 2, "agreement_level": 0.5, "certified_version": 0 })
    );

    third.restart();
    assert_eq!(
        next_vote(&mut frames),
        Vote { version: 1, required: 0.75, agreement: 0.75, converged: true }
    );
}

#[test]
fn subscriber_that_joins_after_the_vote_gets_its_signal() {
    let redis = Redis::start();
    let dir = ValidatorDir::new(4);
    let [owner, ..] = &start_four(&redis, &dir);
    let stream = format!("{}/stream", owner.open(SYSTEM));
    let has_tally = |frame: &Value| frame["swarm_consensus"]["agreement_level"].is_number();
    assert!(owner.get(&stream).frames().any(|frame| has_tally(&frame)));

    let catch_up = owner.get(&stream).frames().take_while(|frame| !has_tally(frame));
    let mut after_snapshot = catch_up.skip_while(|frame| frame["type"] != "snapshot");
    assert_eq!(next_signal(&mut after_snapshot)["converged"], true);
}

#[test]
fn vote_that_times_out_is_signaled_and_delays_no_read() {
    let redis = Redis::start();
    let dir = ValidatorDir::new(4);
    let [owner, .., paused] = &start_four(&redis, &dir);
    let session = owner.open(&SYSTEM.replace("true}", r#"true, "swarm_agreement": 0.95}"#));
    let mut frames = owner.get(&format!("{session}/stream")).frames();
    assert_eq!(
        next_vote(&mut frames),
        Vote { version: 0, required: 0.95, agreement: 1.0, converged: true }
    );

    paused.process.signal(Signal::STOP);
    owner.add(&session, json!({}));
    // The quorum certifies version 1, while the vote still waits for the fourth validator.
    let certified =
        frames.find(|frame| frame["swarm_consensus"]["certified_version"] == 1).unwrap();
    assert_eq!(certified["swarm_consensus"]["agreement_level"], Value::Null);
    assert_eq!(owner.get(&format!("{session}/solution?settled=1")).json()["settled"], true);
    owner.add(&session, json!({}));
    assert!(
        frames.any(|frame| frame["type"] == "iteration_update" && frame["settled_version"] == 2)
    );
    assert_eq!(
        next_vote(&mut frames),
        Vote { version: 1, required: 0.95, agreement: 0.75, converged: false }
    );
}

#[test]
fn feed_updates_are_certified_when_owner_is_not_a_validator() {
    let redis = Redis::start();
    let dir = ValidatorDir::new(1);
    let validator = dir.start(&redis, 0, LONG_LEASE);
    let owner = Node::start(
        &redis,
        &format!("{LONG_LEASE} --validators {}/validators.json", dir.path().display()),
    );
    let session = owner.open(&SYSTEM.replace("true}", r#"true}, "feeds": ["prices"]"#));
    for version in 1..10 {
        assert_eq!(
            validator.add("/api/v1/swarm", json!({ "feed": "prices" })).json()["status"],
            "accepted"
        );
        assert_eq!(
            request_certificate(&owner, &session, json!({}))["certificate"]["statement"]["system_version"],
            version
        );
    }
}

#[test]
fn pending_certificate_request_prevents_idle_timeout() {
    let redis = Redis::start();
    let dir = ValidatorDir::new(1);
    let node = dir.start(&redis, 0, "--max-idle 2s");
    // Bypass the regular test client, whose first request is slow.
    let opened = try_post_json(node.address, "/api/v1/sessions", SYSTEM).unwrap();
    let path = format!(
        "/api/v1/sessions/{}/certificate?at_least=1&wait_ms=2500",
        opened["session_id"].as_str().unwrap()
    );
    assert_eq!(get(node.address, &path).json()["type"], "/problems/solution-not-ready");
}

#[test]
fn certificate_request_reports_why_system_is_unsolvable() {
    let redis = Redis::start();
    let dir = ValidatorDir::new(1);
    let node = dir.start(&redis, 0, LONG_LEASE);
    let session = node.open(&SYSTEM.replace("[[4, 1], [1, 3]]", "[[1, 1], [1, 1]]"));
    let reason = eventually("the system is reported as unsolvable", || {
        node.get(&session).json()["unsolvable_reason"].as_str().map(str::to_owned)
    });
    let problem = get(node.address, &format!("{session}/certificate?wait_ms=0")).json();
    assert!(problem["detail"].as_str().unwrap().ends_with(&reason), "{problem}");
    assert_eq!(problem["retry_after_s"], Value::Null);
}

#[test]
fn evicted_session_is_certified_after_restore() {
    let redis = Redis::start();
    let dir = ValidatorDir::new(1);
    let node = dir.start(&redis, 0, "--max-sessions 1 --evictable-after 100ms");
    let first = node.open(SYSTEM);
    eventually("the first session is evicted", || {
        (post_json(node.address, "/api/v1/sessions", IDENTITY).status < 300).then_some(())
    });
    let restored = eventually("the session is restored", || {
        Some(node.get(&format!("{first}/certificate"))).filter(|response| response.status == 200)
    });
    assert!(restored.json()["statement"]["system_version"].as_u64() >= Some(NUMBERS_PER_EPOCH));
}

/// A validator and the path of its session, with what must outlive them.
struct AfterDataLoss {
    node: Node,
    session: String,
    _redis: Redis,
    _dir: ValidatorDir,
}

/// Starts a validator whose Redis has lost everything written after its session was opened.
///
/// The validator has signed a version in `epoch`, but the session is now back in epoch 1.
fn node_after_data_loss(epoch: u64) -> AfterDataLoss {
    let redis = Redis::start();
    let dir = ValidatorDir::new(1);
    let mut node = dir.start(&redis, 0, LONG_LEASE);
    let session = node.open(SYSTEM);

    let key = Redis::session_key(&session);
    let keys = [(key.clone(), "state"), (format!("{key}:log"), "log")];
    node.kill();
    for (key, copy) in keys.iter() {
        assert_eq!(redis.command(&["COPY", key, copy]), "1\n");
    }

    // Simulate earlier takeovers, ending with a release in the previous epoch.
    redis.command(&["HSET", &key, "epoch", &(epoch - 1).to_string(), "owner", ""]);
    node.restart();
    node.add(&session, json!({}));
    let signed = node.get(&format!("{session}/certificate?settled=1")).json();
    assert_eq!(signed["statement"]["system_version"], epoch * NUMBERS_PER_EPOCH + 1);

    node.kill();
    for (key, copy) in keys.iter() {
        assert_eq!(redis.command(&["RENAME", copy, key]), "OK\n");
    }
    node.restart();
    AfterDataLoss { node, session, _redis: redis, _dir: dir }
}

#[test]
fn session_that_repeats_signed_versions_is_certified_in_a_new_epoch() {
    let AfterDataLoss { node, session, _redis, _dir } = node_after_data_loss(2);
    let mut frames = node.get(&format!("{session}/stream")).frames();
    let certified = frames.find_map(|frame| frame["swarm_consensus"]["certified_version"].as_u64());
    assert_eq!(certified, Some(3 * NUMBERS_PER_EPOCH));
}

#[test]
fn certificate_wait_times_out_across_many_epochs() {
    let AfterDataLoss { node, session, _redis, _dir } = node_after_data_loss(1_000);
    let response = get(node.address, &format!("{session}/certificate?wait_ms=1500")).json();
    let kind = response["type"].as_str().unwrap_or_else(|| panic!("{response}"));
    assert!(["/problems/no-quorum", "/problems/solution-not-ready"].contains(&kind), "{response}");
}

#[test]
fn session_without_validators_is_live_and_warns() {
    let redis = Redis::start();
    let mut node = Node::start(&redis, "");
    let session = node.open(SYSTEM);
    let opened = node.get(&format!("{session}/stream")).frames().next().unwrap();
    assert_eq!(opened["warnings"][0]["pointer"], "/options/swarm_enabled");
    assert_eq!(node.add(&session, json!({})).json()["status"], "accepted");
    assert_eq!(request_certificate(&node, &session, json!({}))["type"], "/problems/not-certified");
    let mut log = node.process.stderr().lines().map(Result::unwrap);
    let warning = log.find(|line| line.contains("validators_missing")).unwrap();
    assert!(warning.contains(&node.advertised.to_string()), "{warning}");
}

#[test]
fn invalid_validator_list_or_key_prevents_startup() {
    let redis = Redis::start();
    let dir = ValidatorDir::new(2);
    let serve = |flags: &str, text| {
        dir.assert_command(&format!("serve --port 0 --parent 0 {flags}"), 2, text)
    };

    let list: Value =
        serde_json::from_slice(&fs::read(dir.path().join("validators.json")).unwrap()).unwrap();
    for (field, value, text) in [
        ("public_key", list["validators"][0]["public_key"].clone(), "/validators/1/public_key"),
        ("name", json!("v0"), "/validators/1/name"),
        ("public_key", json!("abcd"), "expected 64 hexadecimal digits, found 4"),
        ("public_key", json!(format!("{:0<64}", "02")), "not a curve point"),
        ("public_key", json!(format!("{:0<64}", "01")), "weak (small-order) key"),
    ] {
        let mut invalid = list.clone();
        invalid["validators"][1][field] = value;
        dir.write("wrong.json", invalid);
        serve("--validators wrong.json", text);
    }

    dir.assert_command("keygen stranger.key", 0, "");
    let _running = dir.start(&redis, 0, "");
    dir.write("v1.key.ledger", "altered");
    for (key, text) in [
        ("stranger.key", "is not in the validator list"),
        ("wrong.json", "generate a signing key with `weir keygen`"),
        ("v0.key", "another server may be using it"),
        ("v1.key", "corrupt"),
        ("v1.key --ledger new", "--store redis://HOST"),
    ] {
        serve(&format!("--validators validators.json --key {key}"), text);
    }

    dir.assert_command("cluster --validators --port 0", 2, "validators listed: 2; --nodes: 4");
}
