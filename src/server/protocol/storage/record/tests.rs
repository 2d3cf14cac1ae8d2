//! Tests of the format as a whole: round trips, saved records, growth and damage.

use std::fmt::Debug;

use proptest::prelude::*;
use serde::Serialize;
use weir_policy::idempotency::Content;
use weir_policy::ids::{FeedName, FeedPosition, FrameSequence, PublicKey};
use weir_policy::reports::{Action, Author, VotingRules};
use weir_policy::roster::Roster;
use weir_solver::advanced::{EntryError, LinearSystem};
use weir_solver::{Change, Matrix};

use super::envelope::{
    Header, Identity, KIND_CLOSE, KIND_SESSION, VERSION_OFFSET, encode_record, seal,
};
use super::samples::{self, session_id};
use super::*;
use crate::solve::options::NO_MEMORY_LIMIT;

/// One record of each kind.
struct Records<Bytes> {
    session: Bytes,
    updates: Bytes,
    updates_and_cursors: Bytes,
    close_marker: Bytes,
    feed_update: Bytes,
    feed_batch: Bytes,
    roster: Bytes,
}

macro_rules! saved_records {
    ($format:literal) => {
        Records::<&[u8]> {
            session: include_bytes!(concat!("saved/", $format, "/session")),
            updates: include_bytes!(concat!("saved/", $format, "/updates")),
            updates_and_cursors: include_bytes!(concat!("saved/", $format, "/updates-and-cursors")),
            close_marker: include_bytes!(concat!("saved/", $format, "/close-marker")),
            feed_update: include_bytes!(concat!("saved/", $format, "/feed-update")),
            feed_batch: include_bytes!(concat!("saved/", $format, "/feed-batch")),
            roster: include_bytes!(concat!("saved/", $format, "/roster")),
        }
    };
}

fn logged(cursors: Vec<crate::feeds::FeedCursor>) -> LoggedUpdates {
    LoggedUpdates { updates: samples::updates(), cursors, ..Default::default() }
}

fn encode_samples() -> Records<Vec<u8>> {
    Records {
        session: samples::session().to_bytes(),
        updates: updates_to_bytes(session_id(), &logged(vec![])),
        updates_and_cursors: updates_to_bytes(session_id(), &logged(samples::cursors())),
        close_marker: close_marker_to_bytes(session_id(), CloseMarker::after(FrameSequence(5_000))),
        feed_update: feed_update_to_bytes(&samples::update(), Some(&samples::source())),
        feed_batch: feed_batch().to_bytes(),
        roster: roster_to_bytes(&Tenant::new("grid"), &roster()),
    }
}

fn feed_batch() -> FeedBatch {
    let entry = FeedEntry {
        previous: FeedPosition(800),
        position: FeedPosition(900),
        key: u128::MAX - 1,
        content_digest: 77,
        record: vec![1, 200, 3],
    };
    FeedBatch {
        tenant: Tenant::new("grid"),
        feed: FeedName::new("prices").unwrap(),
        head: FeedPosition(900),
        is_deleted: true,
        written_at: 901,
        entries: vec![entry],
        holds: vec![],
        released: vec![],
        has_unknown_followers: false,
        was_damaged: false,
    }
}

fn roster() -> Roster {
    Roster([("north".to_owned(), PublicKey([200; 32]))].into())
}

/// Unlike `==`, this tells 0 from −0.
#[track_caller]
fn assert_identical<T: Debug>(found: Result<T, RecordError>, expected: T) {
    assert_eq!(format!("{:?}", found.unwrap()), format!("{expected:?}"));
}

#[track_caller]
fn assert_hold_the_samples(records: &Records<impl AsRef<[u8]>>) {
    let id = session_id();
    let mut session = samples::session();
    if records.session.as_ref()[VERSION_OFFSET] == 16 {
        session.checkpoint.rounding = RoundingErrors::untracked();
    }
    assert_eq!(SessionRecord::from_bytes(id, records.session.as_ref()), Ok(session));
    assert_identical(updates_from_bytes(id, records.updates.as_ref()), logged(vec![]));
    assert_identical(
        updates_from_bytes(id, records.updates_and_cursors.as_ref()),
        logged(samples::cursors()),
    );
    assert_identical(
        close_marker_from_bytes(id, records.close_marker.as_ref()),
        CloseMarker::after(FrameSequence(5_000)),
    );
    assert_identical(
        feed_update_from_bytes(records.feed_update.as_ref()),
        (samples::update(), Some(samples::source())),
    );
    let has_unknown_followers = records.feed_batch.as_ref()[VERSION_OFFSET] == 16;
    assert_identical(
        FeedBatch::from_bytes(records.feed_batch.as_ref()),
        FeedBatch { has_unknown_followers, ..feed_batch() },
    );
    assert_identical(roster_from_bytes(records.roster.as_ref()).map(|(_, found)| found), roster());

    let key = SessionRecord::peek_name(id, records.session.as_ref()).unwrap();
    assert_eq!((key.tenant.as_str(), key.name.as_str()), ("grid", "north"));
}

#[test]
fn records_round_trip() {
    assert_hold_the_samples(&encode_samples());
}

#[test]
fn rounding_errors_round_trip() {
    let mut session = samples::session();
    let error = |lost, initial| EntryError { lost, initial };
    session.checkpoint.rounding =
        RoundingErrors::from_iter([((0, 2), error(-1e-17, 3e-16)), ((2, 0), error(0.0, 1e-3))]);
    assert_eq!(SessionRecord::from_bytes(session_id(), &session.to_bytes()), Ok(session));
}

#[test]
fn votes_and_silences_round_trip() {
    let mut session = samples::session();
    let reports = &mut session.checkpoint.reports;
    let mut log = vec![];
    for (second, agent) in (1..).zip(["east", "west", "east", "west"]) {
        let empty = CostReport::for_action(agent.to_owned(), Action::Report);
        let costs = vec![(1, second as f64)];
        log.push(CostReport { costs, sent_at: Some(second), received_at: second << 20, ..empty });
    }
    for agent in ["east", "west"] {
        let silence = CostReport::for_action(agent.to_owned(), Action::Silence { last_heard: 4 });
        log.push(CostReport { author: Author::Session, received_at: 1 << 30, ..silence });
    }
    for report in &log {
        let (_, votes) = reports.merge(report, VotingRules::default());
        reports.record(report, votes, SystemVersion(0));
    }
    assert_eq!((reports.doubtful_count(None), reports.members.silent()), (1, 2));

    let updates = Vec::from_iter(log.into_iter().map(|report| UpdateRecord {
        report: Some(Box::new(report)),
        sent_digest: Some(7),
        ..samples::updates().remove(0)
    }));
    let logged = LoggedUpdates { updates, ..Default::default() };
    let record = updates_to_bytes(session_id(), &logged);
    assert_eq!(updates_from_bytes(session_id(), &record), Ok(logged));
    assert_eq!(SessionRecord::from_bytes(session_id(), &session.to_bytes()), Ok(session));
}

#[test]
fn saved_records_of_format_16_are_read() {
    assert_hold_the_samples(&saved_records!("16"));
}

#[test]
fn saved_records_of_format_17_are_read() {
    assert_hold_the_samples(&saved_records!("17"));
}

/// The expected values were computed by the version that wrote format 16.
#[test]
fn digests_are_those_of_format_16() {
    assert_eq!(samples::update().digest(), 0xfa60e5244d1433fe);
    assert_eq!(samples::network_update().digest(), 0xa43adc83444fb866);

    let Checkpoint { matrix, b, network, .. } = samples::session().checkpoint;
    let system = LinearSystem::new(matrix, b).unwrap();
    assert_eq!((&system, None).digest(), 0xd7ede9b80854c5df);
    assert_eq!((&system, network.as_ref()).digest(), 0xe579c92b0ed848b8);

    let matrix = Matrix::from_triplets(2, [(0, 0, 4.0), (0, 1, -1.0), (1, 0, -1.0), (1, 1, 3.0)]);
    let options = Options { max_memory_bytes: NO_MEMORY_LIMIT, ..Options::default() };
    let plain = Solver::new(matrix, [3.0, 2.0], options).unwrap();
    let digest = request_digest(&plain, &StreamOptions::default());
    assert_eq!(digest, 0x9fd8ef6a699b9fd208ec0f0f6b55d923);

    let grid = Solver::from_network(samples::network(), samples::options()).unwrap();
    let digest = request_digest(&grid, &samples::stream_options());
    assert_eq!(digest, 0x62b1a071838f123e5e885ce1113334bd);
}

#[test]
fn unknown_field_is_ignored() {
    #[derive(Serialize)]
    struct LaterMarker {
        reasons: [&'static str; 2],
        last_frame: u64,
    }
    let marker = LaterMarker { reasons: ["drain", "upgrade"], last_frame: 5 };
    let record = encode_record(KIND_CLOSE, &Header::of_session(session_id()), &marker, 0);
    assert_eq!(
        close_marker_from_bytes(session_id(), &record),
        Ok(CloseMarker::after(FrameSequence(5)))
    );
}

#[test]
fn record_that_needs_an_unknown_feature_is_refused_and_keeps_its_name() {
    let header = Header {
        requires: vec!["complex-values"],
        identity: Some(Identity::new(session_id(), "grid", Some("north"))),
        ..Header::of_session(session_id())
    };
    let record = encode_record(KIND_SESSION, &header, &"unknown layout", 0);

    let error = SessionRecord::from_bytes(session_id(), &record).unwrap_err();
    assert_eq!(error, RecordError::UnsupportedFeature("complex-values".to_owned()));
    assert!(error.is_unsupported());
    assert_eq!(SessionRecord::peek_name(session_id(), &record).unwrap().name.as_str(), "north");
}

#[test]
fn damaged_checkpoint_has_its_own_name_or_none() {
    let record = samples::session().to_bytes();
    let expected = SessionRecord::peek_name(session_id(), &record);
    for bit in 0..8 * record.len() {
        let mut damaged = record.clone();
        damaged[bit / 8] ^= 1 << (bit % 8);
        let found = SessionRecord::peek_name(session_id(), &damaged);
        let is_in_header = bit / 8 < 128;
        assert!(found == expected || (found.is_none() && is_in_header), "bit {bit}: {found:?}");
    }
}

#[test]
fn other_format_versions_are_refused() {
    for found in [11, 13, 15, RECORD_FORMAT + 1] {
        let mut record = samples::session().to_bytes();
        record[VERSION_OFFSET] = found;
        seal(&mut record);
        let decoded = SessionRecord::from_bytes(session_id(), &record);
        assert_eq!(decoded.err(), Some(RecordError::UnsupportedFormat { found }));
    }
}

#[test]
fn record_of_another_kind_or_session_is_rejected() {
    fn check(records: &Records<impl AsRef<[u8]>>) {
        let other = SessionId::from_random_bits(8);
        let errors = [
            SessionRecord::from_bytes(other, records.session.as_ref()).err(),
            updates_from_bytes(other, records.updates.as_ref()).err(),
            close_marker_from_bytes(other, records.close_marker.as_ref()).err(),
            close_marker_from_bytes(session_id(), records.updates.as_ref()).err(),
            SessionRecord::from_bytes(session_id(), records.updates.as_ref()).err(),
        ];
        assert_eq!(errors, [const { Some(RecordError::WrongKindOrSession) }; 5]);
    }
    check(&encode_samples());
    check(&saved_records!("16"));
}

fn edits() -> impl Strategy<Value = Vec<(usize, usize, Change, Option<f64>)>> {
    let index = || 0..u32::MAX as usize;
    let change =
        prop_oneof![any::<f64>().prop_map(Change::Set), any::<f64>().prop_map(Change::Add)];
    prop::collection::vec((index(), index(), change, any::<Option<f64>>()), 0..20)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(500))]

    #[test]
    fn edits_round_trip(b in edits(), entries in edits()) {
        let mut update = Update::new();
        for (row, _, change, old_value) in b {
            update.edit_b(row, change, old_value);
        }
        for (row, col, change, old_value) in entries {
            update.edit_entry(row, col, change, old_value);
        }
        assert_identical(feed_update_from_bytes(&feed_update_to_bytes(&update, None)), (update, None));
    }

    #[test]
    fn corrupted_or_truncated_record_is_rejected(
        position in any::<prop::sample::Index>(),
        mask in 1_u8..=255,
        cut in any::<prop::sample::Index>(),
    ) {
        let Records { session, updates, .. } = saved_records!("17");
        for bytes in [session, updates] {
            let mut corrupted = bytes.to_vec();
            corrupted[position.index(bytes.len())] ^= mask;
            for broken in [&corrupted[..], &bytes[..cut.index(bytes.len())]] {
                let errors = [
                    SessionRecord::from_bytes(session_id(), broken).unwrap_err(),
                    updates_from_bytes(session_id(), broken).unwrap_err(),
                ];
                prop_assert!(!errors.iter().any(RecordError::is_unsupported));
            }
        }
    }
}
