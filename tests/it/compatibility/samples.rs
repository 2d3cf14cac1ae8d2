//! The handwritten encodings, which their definitions do not show. Never change an expected value.
//!
//! The saved records of `protocol/storage/record` are the samples of its `Array`.

use std::fmt::Debug;
use std::fs;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use weir_policy::ids::{SessionId, SystemVersion};
use weir_protocol::queries::system::SystemSnapshot;
use weir_protocol::values::keys::Hex;
use weir_protocol::values::timestamp::Timestamp;
use weir_protocol::verification::certificate::Statement;
use weir_runtime::ledger::Ledger;
use weir_session::solve::SourcedUpdate;
use weir_solver::advanced::{LinearSystem, MatrixArrays};
use weir_solver::{Assignments, CsrMatrix, Id, Update};
use weir_swarm::validator_message::{UpdateBatch, ValidatorRequest};
use weir_telemetry::LatencyCounts;

/// Checks that `value` is written as the MessagePack form of `expected`, and read from it.
#[track_caller]
fn assert_linked_as<T: Serialize + DeserializeOwned + Debug>(value: T, expected: Value) {
    let written = rmp_serde::to_vec_named(&value).unwrap();
    assert_eq!(rmp_serde::from_slice::<Value>(&written).unwrap(), expected);

    let read: T = rmp_serde::from_slice(&rmp_serde::to_vec(&expected).unwrap()).unwrap();
    assert_eq!(format!("{read:?}"), format!("{value:?}"));
}

#[track_caller]
fn assert_json<T: Serialize + DeserializeOwned + Debug + PartialEq>(value: T, expected: Value) {
    assert_eq!(json!(value), expected);
    assert_eq!(serde_json::from_str::<T>(&expected.to_string()).unwrap(), value);
}

fn system() -> LinearSystem {
    let arrays = MatrixArrays::Dense { values: vec![4.0, 1.0, 0.0, 3.0] };
    LinearSystem::assemble(2, 2, arrays, vec![5.0, 6.0]).unwrap()
}

#[test]
fn values_keep_their_encodings() {
    assert_linked_as(Hex([0x0a, 0xff]), json!("0aff"));
    assert_json(Hex([0x0a, 0xff]), json!("0aff"));

    let time = Timestamp { unix_microseconds: 1_500_000 };
    assert_linked_as(time, json!(1_500_000));
    assert_json(time, json!("1970-01-01T00:00:01.500Z"));

    let ids = || [Id::from(7), Id::from("a"), Id::from(("a", "b"))];
    assert_linked_as(ids(), json!([{ "Index": 7 }, { "Name": "a" }, { "Pair": ["a", "b"] }]));
    assert_json(ids(), json!([7, "a", ["a", "b"]]));

    assert_linked_as(LatencyCounts::default(), json!(vec![[0; 17]; 5]));
}

#[test]
fn systems_are_linked_as_csr_arrays() {
    let arrays = json!([[0, 2, 3], [0, 1, 1], [4.0, 1.0, 3.0], [5.0, 6.0]]);
    assert_linked_as(
        ValidatorRequest::InstallReplica(SystemVersion(9), system().into()),
        json!({ "InstallReplica": [9, arrays] }),
    );
    assert_linked_as(
        SourcedUpdate::from_system(system(), None),
        json!({
            "update": { "b": [], "entries": [] },
            "replacement": { "system": arrays },
            "source": null,
        }),
    );

    let matrix = CsrMatrix::try_new((2, 2), vec![0, 2, 3], vec![0, 1, 1], vec![4.0, 1.0, 3.0]);
    let snapshot = SystemSnapshot {
        system_version: SystemVersion(9),
        matrix: matrix.unwrap(),
        b: vec![5.0, 6.0],
        network: None,
        doubtful_inputs: 0,
    };
    let arrays = json!([[0, 2, 3], [0, 1, 1], [4.0, 1.0, 3.0]]);
    assert_linked_as(snapshot, json!({ "system_version": 9, "matrix": arrays, "b": [5.0, 6.0] }));
}

#[test]
fn updates_for_validators_are_packed() {
    let mut update = Update::new();
    update.set_b(3, 0.5).add_entry(1, 2, 1.5);
    let update = update.with_assignments(Assignments::new(vec![(4, 2.5)], vec![]));
    let batch = UpdateBatch { base_version: SystemVersion(9), updates: vec![update] };

    let b = [&[1, 3, 0][..], &0.5_f64.to_le_bytes(), &[0]].concat();
    let entries = [&[1, 1, 2, 1][..], &1.5_f64.to_le_bytes(), &[0]].concat();
    let assignments = [&[1, 1, 4][..], &2.5_f64.to_le_bytes(), &[0]].concat();
    let packed = [&[1][..], &b, &entries, &[0], &assignments].concat();
    let head = b"\x82\xacbase_version\x09\xa7updates\xc4";
    let expected = [&head[..], &[packed.len() as u8], &packed].concat();

    assert_eq!(rmp_serde::to_vec_named(&batch).unwrap(), expected);
    assert_eq!(rmp_serde::from_slice::<UpdateBatch>(&expected).unwrap(), batch);
}

#[test]
fn ledger_keeps_the_layout_of_its_slots() {
    let statement = |version, vector| Statement {
        validators_digest: Hex([0; 32]),
        session_id: SessionId::from_bits(7),
        system_version: SystemVersion(version),
        matrix_digest: Hex([0xaa; 32]),
        vector_digest: Hex([vector; 32]),
        solution_digest: Hex([0; 32]),
        unknowns: 1,
        residual_norm_bound: 0.0,
        relative_residual_bound: 0.0,
        nonce: String::new(),
    };
    let mut slot = vec![1];
    slot.extend(7_u128.to_le_bytes());
    slot.extend(5_u64.to_le_bytes());
    slot.extend([[0xaa; 32], [0xbb; 32]].concat());
    slot.extend(1_000_i64.to_le_bytes());
    let checksum = blake3::hash(&slot);
    slot.extend(&checksum.as_bytes()[..31]);

    let file = tempfile::NamedTempFile::new().unwrap();
    let mut ledger = Ledger::open(file.path()).unwrap();
    let now = Timestamp { unix_microseconds: 1_000 };
    ledger.record(&statement(5, 0xbb), now, Duration::MAX).unwrap();
    ledger.commit().unwrap();
    assert_eq!(fs::read(file.path()).unwrap(), slot);

    let saved = Ledger::from_bytes(Box::new(tempfile::tempfile().unwrap()), &slot).unwrap();
    let candidates = [statement(4, 0xbb), statement(5, 0xcc), statement(5, 0xbb)];
    assert_eq!(candidates.map(|candidate| saved.allows(&candidate)), [false, false, true]);
}
