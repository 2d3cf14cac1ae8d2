//! The text of responses other than frames.

use std::time::Duration;

use weir::ids::{FeedName, FeedPosition, SessionId, SystemVersion, UpdateKey};
use weir::policy::access::Right;
use weir::policy::durability::Persistence;
use weir::protocol::certification::{Certification, Said, WitnessAnswer};
use weir::protocol::costs::{
    CostAcknowledgement, CostAcknowledgements, CostAnswer, Receipt, Tally, write_answer,
    write_answers, write_end,
};
use weir::protocol::entries::{self, AnswerGround, EntriesAnswer, EntriesOptions};
use weir::protocol::json::to_vec;
use weir::protocol::problem::{More, Problem, ProblemEntry, ProblemKind};
use weir::protocol::timestamp::Timestamp;
use weir::protocol::verification::VerifyAnswer;
use weir::protocol::warning::Warning;
use weir_solver::advanced::entries::{
    Accuracy, BoundKind, EntryAnswer, EntryEnd, EntryMethod, SetUp,
};

use crate::wire::frames::verification_result;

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
        pointer: "/rhs_updates/0/old_value".into(),
        detail: "expected 2, found 1".into(),
        expected: Some("2".into()),
        found: Some("1".into()),
        current: Some(2.0),
    };
    let bare_entry = ProblemEntry { expected: None, found: None, current: None, ..entry.clone() };
    let stale = Problem::new(ProblemKind::StaleCosts, "4 errors").with_way_out("read again");
    let more = More { violated_policies: vec!["key", "address"], ..More::default() };
    let more = Some(Box::new(more));
    let problems = [
        Problem { errors: vec![entry, bare_entry], errors_omitted: 2, ..stale },
        Problem::forbidden(Right::Change),
        Problem::unreachable("no response", "http://b:3000"),
        Problem { more, ..Problem::new(ProblemKind::QuotaExceeded, "too many requests") },
    ];
    insta::assert_snapshot!(lines(problems.iter().map(Problem::to_json)));
}

fn cost_answers() -> Vec<(Receipt, CostAnswer)> {
    let of_session = Receipt {
        session: Some(session()),
        key: Some(UpdateKey::Sequence(3)),
        settled: Some(true),
        warnings: warnings(),
        ..Receipt::default()
    };
    let key = Some(UpdateKey::Id("a \"b\"".into()));
    let of_feed = Receipt { feed: FeedName::new("prices"), key, ..Receipt::default() };
    let pending = Persistence::DurableWithin(Duration::from_millis(20));
    let refusal = Problem::new(ProblemKind::NotLive, "the session is not live");
    vec![
        (Receipt::default(), CostAnswer::Accepted(SystemVersion(5), None)),
        (of_session, CostAnswer::Duplicate(SystemVersion(4), Some(Persistence::Durable))),
        (of_feed.clone(), CostAnswer::Published(FeedPosition(9), Some(pending))),
        (of_feed, CostAnswer::PublishedBefore(FeedPosition(8), Some(Persistence::NotDurable))),
        (Receipt::default(), CostAnswer::Rejected(Box::new(refusal))),
    ]
}

#[test]
fn acknowledgements() {
    let (answers, mut text) = (cost_answers(), vec![]);
    for (line, (receipt, answer)) in (1..).zip(&answers) {
        write_answer(&mut text, Some(line), receipt, answer);
        text.push(b'\n');
    }
    let tally = Tally { accepted: 2, duplicates: 2, rejected: 1 };
    write_end(&mut text, tally, None);
    write_end(&mut text, tally, Some(&Problem::new(ProblemKind::Draining, "shutting down")));
    write_answers(&mut text, &answers[..2]);
    insta::assert_snapshot!(lines([text]));
}

#[test]
fn hand_written_acknowledgements_equal_the_derived_form() {
    let (answers, mut array) = (cost_answers(), vec![]);
    for (receipt, answer) in &answers {
        let mut line = vec![];
        write_answer(&mut line, Some(1), receipt, answer);
        assert_eq!(
            lines([line]),
            lines([to_vec(&CostAcknowledgement::new(Some(1), receipt, answer))])
        );
    }
    write_answers(&mut array, &answers);
    let results =
        answers.iter().map(|(receipt, answer)| CostAcknowledgement::new(None, receipt, answer));
    let derived = CostAcknowledgements {
        r#type: "cost_acknowledgements",
        tally: Tally { accepted: 2, duplicates: 2, rejected: 1 },
        results: results.collect(),
    };
    assert_eq!(lines([array]), lines([to_vec(&derived)]));
}

#[test]
fn verification_results() {
    let witness =
        WitnessAnswer { validator: "a".into(), outcome: Said::TimedOut, replica_fetched: false };
    let validators = vec![witness];
    let votes =
        Certification { certified: false, signed: 0, quorum: 1, validators, certificate: None };
    let document = |certification| {
        to_vec(&VerifyAnswer {
            r#type: VerifyAnswer::TYPE,
            session_id: session(),
            system_version: SystemVersion(40),
            timestamp: Timestamp::default(),
            result: verification_result(),
            certification,
            warnings: vec![],
        })
    };
    insta::assert_snapshot!(lines([document(None), document(Some(votes))]));
}

#[test]
fn single_entries() {
    let took = Duration::from_millis(2);
    let entry = |value, kind, bound| EntryAnswer {
        entry: 1,
        value,
        kind,
        bound,
        failure: 0.25,
        method: EntryMethod::BackwardPush,
        reasons: vec!["diagonally dominant".into()],
        touched_entries: 30,
        pushes: 10,
        walks: 0,
        end: EntryEnd::Reached,
    };
    let set_up = SetUp { finding: "an H-matrix".into(), touched_entries: 7 };
    let of_system = EntriesAnswer {
        unknowns: 3,
        nonzeros: 7,
        options: EntriesOptions::default().inquiry,
        ground: AnswerGround::System { set_up, set_up_took: took },
        entries: vec![
            (entry(Some(3.0), BoundKind::Proven, 0.0), took),
            (entry(Some(0.5), BoundKind::Probabilistic, 1.0), took),
        ],
        touched_entries: 67,
        took,
        warnings: warnings(),
    };
    let system_version = SystemVersion(4);
    let mut of_session = EntriesAnswer {
        ground: AnswerGround::Session { session: session(), system_version, converged: true },
        entries: vec![
            (entry(Some(3.0), BoundKind::Estimated, f64::INFINITY), took),
            (entry(None, BoundKind::None, f64::INFINITY), took),
        ],
        ..of_system.clone()
    };
    of_session.options.accuracy = Accuracy::Absolute(1e-6);
    insta::assert_snapshot!(lines([entries::to_json(&of_system), entries::to_json(&of_session)]));
}
