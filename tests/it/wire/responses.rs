//! Snapshots of the JSON encoding of responses other than frames.

use std::time::Duration;

use weir_policy::access::Permission;
use weir_policy::durability::Persistence;
use weir_policy::ids::{FeedName, FeedPosition, SessionId, SystemVersion, UpdateKey};
use weir_protocol::costs::{
    CostAcknowledgement, CostAcknowledgements, CostOutcome, OutcomeCounts, Receipt,
    write_acknowledgement, write_acknowledgements, write_stream_end,
};
use weir_protocol::json::to_vec;
use weir_protocol::problem::warning::Warning;
use weir_protocol::problem::{Problem, ProblemEntry, ProblemExtensions, ProblemKind};
use weir_protocol::queries::entries::{self, ComputedEntries, EntriesOptions, EntriesSource};
use weir_protocol::values::timestamp::Timestamp;
use weir_protocol::verification::VerifyResponse;
use weir_protocol::verification::certification::{
    Certification, ValidatorOutcome, ValidatorReport,
};
use weir_solver::advanced::entries::{
    AccuracyTarget, BoundKind, EntryMethod, EntryOutcome, EntryResult, EntrySetup,
};

use super::example_frames::verification_result;

fn session() -> SessionId {
    SessionId::from_random_bits(7)
}

fn warnings() -> Vec<Warning> {
    vec![Warning { pointer: "/color".into(), detail: "unknown field, ignored".into() }]
}

fn lines(documents: impl IntoIterator<Item = Vec<u8>>) -> String {
    String::from_utf8(Vec::from_iter(documents).join(&b'\n')).unwrap()
}

#[test]
fn problems() {
    let entry = ProblemEntry {
        pointer: "/b_updates/0/old_value".into(),
        detail: "expected 2, found 1".into(),
        expected: Some("2".into()),
        found: Some("1".into()),
        current: Some(2.0),
    };
    let bare_entry = ProblemEntry { expected: None, found: None, current: None, ..entry.clone() };
    let stale = Problem::new(ProblemKind::StaleCosts, "4 errors").with_hint("read again");
    let extensions = ProblemExtensions {
        violated_policies: vec!["key", "address"],
        ..ProblemExtensions::default()
    };
    let extensions = Some(Box::new(extensions));
    let problems = [
        Problem { errors: vec![entry, bare_entry], errors_omitted: 2, ..stale },
        Problem::forbidden(Permission::Change),
        Problem::new(ProblemKind::OwnerUnreachable, "no response")
            .with_retry_after(std::time::Duration::from_secs(1))
            .with_owner("http://b:3000".to_owned()),
        Problem { extensions, ..Problem::new(ProblemKind::QuotaExceeded, "too many requests") },
    ];
    insta::assert_snapshot!(lines(problems.iter().map(Problem::to_json)));
}

fn cost_outcomes() -> Vec<(Receipt, CostOutcome)> {
    let for_session = Receipt {
        session: Some(session().into()),
        key: Some(UpdateKey::Sequence(3)),
        settled: Some(true),
        warnings: warnings(),
        ..Receipt::default()
    };
    let key = Some(UpdateKey::Id("a \"b\"".into()));
    let for_feed = Receipt { feed: FeedName::new("prices"), key, ..Receipt::default() };
    let pending = Persistence::DurableWithin(Duration::from_millis(20));
    let problem = Problem::new(ProblemKind::NotLive, "the session is not live");
    vec![
        (Receipt::default(), CostOutcome::Accepted(SystemVersion(5), None)),
        (for_session, CostOutcome::Duplicate(SystemVersion(4), Some(Persistence::Durable))),
        (for_feed.clone(), CostOutcome::Published(FeedPosition(9), Some(pending))),
        (for_feed, CostOutcome::AlreadyPublished(FeedPosition(8), None)),
        (Receipt::default(), CostOutcome::Rejected(Box::new(problem))),
    ]
}

#[test]
fn acknowledgements() {
    let outcomes = cost_outcomes();
    let mut text = vec![];
    for (line, (receipt, outcome)) in (1..).zip(&outcomes) {
        write_acknowledgement(&mut text, Some(line), receipt, outcome);
        text.push(b'\n');
    }
    let counts = OutcomeCounts { accepted: 2, duplicates: 2, rejected: 1, superseded: 0 };
    write_stream_end(&mut text, counts, None);
    write_stream_end(
        &mut text,
        counts,
        Some(&Problem::new(ProblemKind::Draining, "shutting down")),
    );
    write_acknowledgements(&mut text, &outcomes[..2]);
    insta::assert_snapshot!(lines([text]));
}

#[test]
fn hand_written_acknowledgements_equal_the_derived_form() {
    let outcomes = cost_outcomes();
    let mut array = vec![];
    for (receipt, outcome) in &outcomes {
        let mut line = vec![];
        write_acknowledgement(&mut line, Some(1), receipt, outcome);
        assert_eq!(
            lines([line]),
            lines([to_vec(&CostAcknowledgement::new(Some(1), receipt, outcome))])
        );
    }
    write_acknowledgements(&mut array, &outcomes);
    let results =
        outcomes.iter().map(|(receipt, outcome)| CostAcknowledgement::new(None, receipt, outcome));
    let derived = CostAcknowledgements {
        r#type: "cost_acknowledgements",
        counts: OutcomeCounts { accepted: 2, duplicates: 2, rejected: 1, superseded: 0 },
        results: results.collect(),
    };
    assert_eq!(lines([array]), lines([to_vec(&derived)]));
}

#[test]
fn verification_results() {
    let report = ValidatorReport {
        validator: "a".into(),
        outcome: ValidatorOutcome::TimedOut,
        replica_fetched: false,
    };
    let validators = vec![report];
    let votes =
        Certification { certified: false, signed: 0, quorum: 1, validators, certificate: None };
    let encode = |certification| {
        to_vec(&VerifyResponse {
            r#type: VerifyResponse::TYPE,
            session_id: session().into(),
            system_version: SystemVersion(40),
            timestamp: Timestamp::default(),
            result: verification_result(),
            certification,
            warnings: vec![],
        })
    };
    insta::assert_snapshot!(lines([encode(None), encode(Some(votes))]));
}

#[test]
fn single_entries() {
    let elapsed = Duration::from_millis(2);
    let entry = |value, kind, bound| EntryResult {
        entry: 1,
        value,
        kind,
        bound,
        failure_probability: 0.25,
        method: EntryMethod::BackwardPush,
        reasons: vec!["diagonally dominant".into()],
        touched_entries: 30,
        pushes: 10,
        walks: 0,
        outcome: EntryOutcome::Reached,
    };

    let setup = EntrySetup { description: "an H-matrix".into(), touched_entries: 7 };
    let for_system = ComputedEntries {
        unknowns: 3,
        nonzeros: 7,
        options: EntriesOptions::default().solver,
        source: EntriesSource::System { setup, setup_elapsed: elapsed },
        entries: vec![
            (entry(Some(3.0), BoundKind::Proven, 0.0), elapsed),
            (entry(Some(0.5), BoundKind::Probabilistic, 1.0), elapsed),
        ],
        touched_entries: 67,
        elapsed,
        warnings: warnings(),
    };

    let system_version = SystemVersion(4);
    let mut for_session = ComputedEntries {
        source: EntriesSource::Session {
            session: session().into(),
            system_version,
            converged: true,
            missed_feed_updates: false,
            doubtful_inputs: 0,
        },
        entries: vec![
            (entry(Some(3.0), BoundKind::Estimated, f64::INFINITY), elapsed),
            (entry(None, BoundKind::None, f64::INFINITY), elapsed),
        ],
        ..for_system.clone()
    };
    for_session.options.accuracy = AccuracyTarget::Absolute(1e-6);

    insta::assert_snapshot!(lines([entries::to_json(&for_system), entries::to_json(&for_session)]));
}
