//! Tests of a real validator against a Byzantine session owner.

use std::fs;
use std::sync::Arc;

use serde_json::json;
use weir_policy::ids::{SessionId, SystemVersion};
use weir_protocol::values::keys::{Hex, SigningKey};
use weir_protocol::verification::certificate::{
    Statement, ValidatorSignature, VoteKind, matrix_digest, vector_digest,
};
use weir_protocol::verification::validators::ValidatorSet;
use weir_solver::advanced::{LinearSystem, MatrixArrays};
use weir_solver::{Change, Update};
use weir_swarm::message::{Operation, Response};
use weir_swarm::validator_message::{
    DeclineReason, Proposal, UpdateBatch, ValidatorReply, ValidatorRequest,
};

use super::{Fixture, PeerConnection};
use crate::http::swarm::node::NUMBERS_PER_EPOCH;
use crate::http::swarm::validators::ValidatorDir;
use crate::support::http::client::get;

/// Returns the 1 × 1 system `2 x = b`.
fn system(b: f64) -> LinearSystem {
    LinearSystem::assemble(1, 1, MatrixArrays::Dense { values: vec![2.0] }, vec![b]).unwrap()
}

fn install_replica(version: u64, b: f64) -> ValidatorRequest {
    ValidatorRequest::InstallReplica(SystemVersion(version), system(b).into())
}

/// Returns the update that adds `value` to `b` in the version that follows `after`.
fn add(after: u64, value: f64) -> ValidatorRequest {
    let mut update = Update::default();
    update.edit_b(0, Change::Add(value), None);
    ValidatorRequest::ApplyUpdates(vec![Arc::new(UpdateBatch {
        base_version: SystemVersion(after),
        updates: vec![update],
    })])
}

/// Builds a proposal, signed by validator `v1`, that claims that `x` solves `2 x = b`.
fn propose(keys: &ValidatorDir, version: u64, b: f64, x: f64) -> ValidatorRequest {
    let read = |name| fs::read_to_string(keys.path().join(name)).unwrap();
    let statement = Statement {
        validators_digest: ValidatorSet::from_json(read("validators.json").as_bytes())
            .unwrap()
            .digest(),
        session_id: SessionId::from_random_bits(1),
        system_version: SystemVersion(version),
        matrix_digest: matrix_digest(system(b).matrix()),
        vector_digest: vector_digest(&[b]),
        solution_digest: vector_digest(&[x]),
        unknowns: 1,
        residual_norm_bound: 1e-9,
        relative_residual_bound: 1e-9,
        nonce: String::new(),
    };

    let Hex(secret) = read("v1.key").trim().parse().unwrap();
    let signature =
        SigningKey::from_secret(secret).sign(&statement.signed_bytes(VoteKind::Proposed));
    let proposer = Some(ValidatorSignature { validator: "v1".to_owned(), signature });
    ValidatorRequest::Validate(Arc::new(Proposal {
        statement,
        x: Arc::new(vec![x]),
        proposer,
        replica_bytes: 24,
    }))
}

/// A validator's reply: its vote, `None` for a request that needs no vote, or why it declines.
type Verdict = Result<Option<VoteKind>, DeclineReason>;

/// Sends each request, and compares the reply with the verdict beside it.
async fn run_steps(mut link: PeerConnection, steps: Vec<(ValidatorRequest, Verdict)>) {
    for (step, (request, expected)) in (1..).zip(steps) {
        link.send_request(step, Operation::Validator(SessionId::from_random_bits(1), request))
            .await;
        let Some((_, Ok(Response::Validator(reply)))) = link.reply().await else {
            panic!("step {step}")
        };
        let found = match reply {
            ValidatorReply::Done => Ok(None),
            ValidatorReply::Voted(vote) => Ok(Some(vote.stance)),
            ValidatorReply::Declined(reason) => Err(reason),
        };
        assert_eq!(found, expected, "step {step}");
    }
}

#[tokio::test]
async fn validator_never_equivocates_across_restarts_and_reports_byzantine_owner() {
    let keys = ValidatorDir::new(2);
    let confirmed = Ok(Some(VoteKind::Confirmed));
    let superseded = Err(DeclineReason::Superseded);
    let first_run = vec![
        (propose(&keys, 0, 4.0, 2.0), Err(DeclineReason::NoReplica)),
        (install_replica(0, 4.0), Ok(None)),
        (add(0, 2.0), Ok(None)),
        (add(0, 2.0), Err(DeclineReason::NoReplica)),
        (propose(&keys, 1, 6.0, 3.0), confirmed),
        (propose(&keys, 1, 6.0, 3.000_000_001), Ok(Some(VoteKind::Refuted))),
    ];

    let second_run = vec![
        (install_replica(1, 8.0), Ok(None)),
        (propose(&keys, 1, 8.0, 4.0), superseded),
        (propose(&keys, 1, 6.0, 3.0), Err(DeclineReason::NoReplica)),
        (install_replica(NUMBERS_PER_EPOCH, 6.0), Ok(None)),
        (install_replica(2, 6.0), superseded),
        (ValidatorRequest::DropReplica(SystemVersion(2)), superseded),
        (propose(&keys, NUMBERS_PER_EPOCH, 6.0, 3.0), confirmed),
        (ValidatorRequest::DropReplica(SystemVersion(NUMBERS_PER_EPOCH)), Ok(None)),
        (install_replica(2, 6.0), Ok(None)),
        (propose(&keys, 2, 6.0, 3.0), superseded),
    ];

    // Each run is a new process of validator `v0`, with the same key and ledger.
    for (steps, second_vote) in [(first_run, "refuted"), (second_run, "proposed")] {
        let fixture = Fixture::start_with(&format!("--lease 10s {}", keys.flags(0)));
        run_steps(fixture.link().await, steps).await;
        let contradiction = &get(fixture.node.address, "/api/v1/swarm").json()["contradictions"][0];
        let found = json!([
            contradiction["validator"],
            contradiction["votes"][0]["stance"],
            contradiction["votes"][1]["stance"]
        ]);
        assert_eq!(found, json!(["v1", "proposed", second_vote]));
    }
}
