//! A real witness, as a lying owner meets it.

use std::fs;
use std::sync::Arc;

use serde_json::json;
use weir::ids::{SessionId, SystemVersion};
use weir::protocol::certificate::{Signed, Stance, Statement, matrix_digest, vector_digest};
use weir::protocol::keys::{Hex, SigningKey};
use weir::protocol::validators::Validators;
use weir::swarm::duty::{Declined, Duty, Proposal, Testimony, Updates};
use weir::swarm::message::{Answer, Task};
use weir_solver::advanced::{LinearSystem, MatrixArrays};
use weir_solver::{Change, Update};

use super::{Link, Pair};
use crate::http::client::get;
use crate::http::swarm::certificates::Folder;

/// `2 x = b`.
fn system(b: f64) -> LinearSystem {
    LinearSystem::assemble(1, 1, MatrixArrays::Dense { values: vec![2.0] }, vec![b]).unwrap()
}

fn hold(version: u64, b: f64) -> Duty {
    Duty::Hold(SystemVersion(version), system(b).into())
}

fn add(after: u64, value: f64) -> Duty {
    let mut delta = Update::default();
    delta.edit_rhs(0, Change::Add(value), None);
    Duty::Apply(vec![Arc::new(Updates { after: SystemVersion(after), deltas: vec![delta] })])
}

/// `v1` claims that `x` solves the system.
fn claim(folder: &Folder, version: u64, b: f64, x: f64) -> Duty {
    let read = |name| fs::read_to_string(folder.0.path().join(name)).unwrap();
    let statement = Statement {
        validators_digest: Validators::from_json(read("validators.json").as_bytes())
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
    let signature = SigningKey::from_secret(secret).sign(&statement.message(Stance::Proposed));
    let proposer = Some(Signed { validator: "v1".to_owned(), signature });
    Duty::Check(Arc::new(Proposal { statement, x: Arc::new(vec![x]), proposer, copy_bytes: 24 }))
}

async fn check(mut link: Link, steps: Vec<(Duty, Result<Option<Stance>, Declined>)>) {
    for (step, (duty, expected)) in (1..).zip(steps) {
        link.ask(step, Task::Witness(SessionId::from_random_bits(1), duty)).await;
        let Some((_, Ok(Answer::Testimony(testimony)))) = link.reply().await else {
            panic!("step {step}")
        };
        let found = match testimony {
            Testimony::Done => Ok(None),
            Testimony::Voted(vote) => Ok(Some(vote.stance)),
            Testimony::Declined(declined) => Err(declined),
        };
        assert_eq!(found, expected, "step {step}");
    }
}

#[tokio::test]
async fn a_witness_signs_one_system_for_each_version_also_after_its_death_and_names_the_liar() {
    const LIFE: u64 = 10_000_000_000;
    let folder = Folder::of(2);
    let (confirmed, superseded) = (Ok(Some(Stance::Confirmed)), Err(Declined::Superseded));
    let first_run = vec![
        (claim(&folder, 0, 4.0, 2.0), Err(Declined::NoCopy)),
        (hold(0, 4.0), Ok(None)),
        (add(0, 2.0), Ok(None)),
        (add(0, 2.0), Err(Declined::NoCopy)),
        (claim(&folder, 1, 6.0, 3.0), confirmed),
        (claim(&folder, 1, 6.0, 3.000_000_001), Ok(Some(Stance::Refuted))),
    ];
    let second_run = vec![
        (hold(1, 8.0), Ok(None)),
        (claim(&folder, 1, 8.0, 4.0), superseded),
        (claim(&folder, 1, 6.0, 3.0), Err(Declined::NoCopy)),
        (hold(LIFE, 6.0), Ok(None)),
        (hold(2, 6.0), superseded),
        (Duty::Forget(SystemVersion(2)), superseded),
        (claim(&folder, LIFE, 6.0, 3.0), confirmed),
        (Duty::Forget(SystemVersion(LIFE)), Ok(None)),
        (hold(2, 6.0), Ok(None)),
        (claim(&folder, 2, 6.0, 3.0), superseded),
    ];
    for (steps, against) in [(first_run, "refuted"), (second_run, "proposed")] {
        let pair = Pair::start_with(&format!("--lease 10s {}", folder.flags(0)));
        check(pair.link().await, steps).await;
        let case = &get(pair.node.address, "/api/v1/swarm").json()["contradictions"][0];
        let found =
            json!([case["validator"], case["votes"][0]["stance"], case["votes"][1]["stance"]]);
        assert_eq!(found, json!(["v1", "proposed", against]));
    }
}
