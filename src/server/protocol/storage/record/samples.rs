//! Values that use every field of every record. The files in `saved/` hold them as each format has
//! encoded them, so they must not change. A new field gets a sample of its own.

use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use weir_policy::access::Tenant;
use weir_policy::cost_merge::CostAggregation;
use weir_policy::epochs::EpochHistory;
use weir_policy::idempotency::{
    AppliedUpdate, IdGeneration, IdempotencyTable, RecentIds, Watermark,
};
use weir_policy::ids::{
    FeedName, FeedPosition, PublicKey, SessionId, SessionName, SystemVersion, UpdateKey,
    UpdateSource,
};
use weir_policy::publish_interval::UpdateEvery;
use weir_policy::reports::membership::{AgentState, Member};
use weir_policy::reports::{
    Action, AgentSlot, Author, CostReport, InputId, LatestReport, Reports, StoredValue, Votes,
};
use weir_solver::advanced::PartialXLimit;
use weir_solver::{
    Assignments, Change, CsrMatrix, Edge, EdgeChange, Ground, Id, Limits, MethodName, Network,
    NetworkDefinition, Options, Output, PreconditionerName, Sweep, Update,
};

use crate::feeds::FeedCursor;
use crate::storage::record::{Checkpoint, SessionRecord, UpdateRecord};
use crate::stream::follow::Follow;
use crate::stream::options::StreamOptions;
use crate::values::timestamp::Timestamp;

pub(super) fn session_id() -> SessionId {
    SessionId::from_random_bits(7)
}

pub(super) fn session() -> SessionRecord {
    let mut epochs = EpochHistory::default();
    epochs.begin(1, SystemVersion(5));
    epochs.begin(3, SystemVersion(10_000_000_002));
    let values = vec![4.0, -1.5, 3.0, -0.0, 1e-300];

    SessionRecord {
        session: session_id(),
        tenant: Tenant::new("grid"),
        opened_at: Timestamp { unix_microseconds: 1_700_000_000_000_001 },
        last_activity: Timestamp { unix_microseconds: -77 },
        is_attached: true,
        options: options(),
        stream: stream_options(),
        epochs,
        checkpoint: Checkpoint {
            matrix: CsrMatrix::new((3, 3), vec![0, 2, 3, 5], vec![0, 2, 1, 0, 2], values),
            b: vec![1.0, -2.0, 0.1],
            network: Some(network()),
            rounding: Default::default(),
            x: vec![0.25, f64::MIN_POSITIVE, -7.0],
            version: SystemVersion(30_000_000_017),
            accepted: idempotency_keys(),
            reports: reports(),
        },
        alarms: Default::default(),
        history: None,
    }
}

pub(super) fn options() -> Options {
    Options {
        method: MethodName::Cg,
        preconditioner: Some(PreconditionerName::Amg),
        tolerance: 1e-9,
        update_tolerance: 1e-5,
        max_iterations: 321,
        consecutive_iterations: 3,
        damping: 0.75,
        sweep: Sweep::Symmetric,
        restart: 200,
        auto_correction: false,
        max_memory_bytes: 5 << 30,
    }
}

pub(super) fn stream_options() -> StreamOptions {
    StreamOptions {
        name: SessionName::new("north"),
        persistent: true,
        request_digest: u128::MAX - 5,
        follow: Some(Follow::listed(vec![2.into(), "city".into()])),
        time_budget: Some(Duration::from_micros(1_500_250)),
        max_x_partial_entries: PartialXLimit::AtMost(300),
        update_every: UpdateEvery::Every(NonZeroU64::new(6).unwrap()),
        include_solution: false,
        flush_interval: Some(Duration::from_millis(20)),
        linger: Some(Duration::from_secs(900)),
        live: true,
        feeds: cursors(),
        cost_aggregation: Some(CostAggregation::TrimmedMean),
        agent_time_to_live: Some(Duration::from_secs(5)),
        min_reporters: None,
        alarms: Default::default(),
        history: None,
        swarm_enabled: true,
        swarm_agreement: Some(0.95),
        verification_enabled: false,
        verification_interval: NonZeroU64::new(40),
    }
}

pub(super) fn cursors() -> Vec<FeedCursor> {
    let feed = FeedName::new("prices").unwrap();
    vec![FeedCursor { feed, position: FeedPosition(1 << 50), rejected: 2, gaps: 1 }]
}

pub(super) fn network() -> Network {
    let line = Edge { shift: 0.125, offset: -2.0, ..Edge::new("line", 0, 1, 10.0) };
    let edges = vec![
        line.with_limits(Limits { min: Some(-5.0), max: None }),
        Edge::to_ground("leak", 2, 0.5).with_limits(Limits { min: None, max: Some(0.0) }),
    ];
    let definition = NetworkDefinition {
        order: 3,
        labels: Some(["plant", "city", "mühle"].map(String::from).to_vec()),
        edges: Some(edges),
        b: vec![0.0, -90.0, 20.0],
        ground: vec![Ground { node: 0.into(), potential: 1.5 }],
        outputs: vec![output(1.into())],
        ..NetworkDefinition::default()
    };
    Network::restore(definition).unwrap()
}

fn output(node: Id) -> Output {
    let terms = vec![(node, 2.0), (2.into(), -1.0)];
    Output { name: "drop".to_owned(), terms, offset: 0.5, limits: Limits::symmetric(9.0) }
}

fn idempotency_keys() -> IdempotencyTable {
    let applied =
        |number| AppliedUpdate { version: SystemVersion(number), content_digest: !number };
    let generation = |number: u64| IdGeneration {
        applied: [(u128::MAX / u128::from(number), applied(number))].into(),
        latest: [("meter".into(), -(number as i64))].into(),
    };
    IdempotencyTable::from_parts(
        [("meter", 9, applied(2)), ("relay", 1, applied(3)), ("meter", 8, applied(4))],
        [("meter", Watermark { sequence: Some(3), sent_at: Some(-4) })],
        RecentIds { newer: generation(5), older: generation(6) },
    )
}

fn reports() -> Reports {
    let north = Member {
        state: AgentState::Active,
        since: 11,
        last_heard: 12,
        reports: 13,
        confidence: 0.5,
        network_latency: Some(1.25),
        time_to_live: Some(Duration::from_millis(2_500)),
        ..Member::new(AgentState::Active, 0)
    };
    let members = [
        ("north", north),
        ("south", Member::new(AgentState::Active, 1)),
        ("left", Member::new(AgentState::Left, 2)),
        ("silent", Member::new(AgentState::Expired, 3)),
        ("faulty", Member::new(AgentState::Removed, 4)),
    ];
    let slots = [
        ("north".to_owned(), AgentSlot { index: 300, key: Some(PublicKey([9; 32])), values: 2 }),
        ("south".to_owned(), AgentSlot { index: 0, key: None, values: 1 }),
    ];
    let rows = [
        (0, vec![StoredValue::new(300, 4.0, 0.5), StoredValue::new(0, 5.0, 1.0)]),
        (2, vec![StoredValue::new(300, -1.0, 0.25)]),
    ];
    let latest =
        LatestReport { sent_at: -8, digest: [200; 32], version: SystemVersion(6), floor: -8 };
    Reports::from_parts(
        rows.map(|(row, values)| (InputId::Entry(row), Votes { values, decision: None })).into(),
        [].into(),
        slots.into(),
        [("north".to_owned(), latest)].into(),
        members.map(|(name, member)| (name.to_owned(), member)).into_iter().collect(),
    )
}

/// Returns an update with every kind of edit.
pub(super) fn update() -> Update {
    let mut update = network_update();
    update.edit_b(3, Change::Add(0.1), None);
    update.edit_b(400, Change::Set(-0.0), Some(f64::MIN_POSITIVE));
    update.edit_entry(1, 39, Change::Set(2.5), Some(0.0));
    update.edit_entry(70_000, 2, Change::Add(-1.0), None);
    update.edit_edge("line", EdgeChange { weight: None, shift: Some(0.5), offset: Some(1.0) });
    update.with_assignments(Assignments::new(vec![(1, 8.0)], vec![(2, 1, -3.0)]))
}

/// Returns an update with every kind of edit of a network, except for that of a shift.
pub(super) fn network_update() -> Update {
    let spur = Edge { shift: 1.0, offset: 2.0, ..Edge::new("spur", "city", 1, 3.0) };
    let mut update = Update::new();
    update.add_b("city", 1.0).set_entry("plant", "city", 2.0);
    update.set_edge(("plant", "city"), 8.0).set_edge(200, 0.0);
    update.replace_outputs(vec![output("city".into())]);
    update.set_limits("drop", Limits { min: Some(1.0), max: None });
    update.remove_edge("leak").remove_node(2);
    update.add_node("farm").add_node("well").ground(Ground { node: "well".into(), potential: 4.0 });
    update.add_edge(spur.with_limits(Limits::symmetric(7.0)));
    update.add_edge(Edge::to_ground("drain", "farm", 1.0));
    update
}

pub(super) fn source() -> UpdateSource {
    UpdateSource { node: "é".to_owned(), key: UpdateKey::Id("x".into()), sent_at: Some(i64::MAX) }
}

pub(super) fn updates() -> Vec<UpdateRecord> {
    let record = |update, source, report: Option<CostReport>| UpdateRecord {
        sent_digest: None,
        inputs_edited_at: None,
        provenance: None,
        delta: Arc::new(update),
        translated: None,
        report: report.map(Box::new),
        source,
        version: SystemVersion(u64::MAX),
    };
    let sequence =
        UpdateSource { node: "meter".to_owned(), key: UpdateKey::Sequence(0), sent_at: None };
    let keyed =
        [record(update(), Some(source()), None), record(Update::new(), Some(sequence), None)];
    let reported = agent_reports().into_iter();
    keyed
        .into_iter()
        .chain(reported.map(|report| record(Update::new(), None, Some(report))))
        .collect()
}

fn agent_reports() -> Vec<CostReport> {
    let signed = CostReport {
        inputs: [].into(),
        agent: "north".to_owned(),
        action: Action::Report,
        sent_at: Some(1_700_000_000_000_002),
        confidence: 0.5,
        withdraws: true,
        costs: vec![(0, 4.0), (1_000, -1.0)],
        labels: [(1, "city".to_owned())].into(),
        time_to_live: Some(Duration::from_millis(2_500)),
        network_latency: Some(1.25),
        signature: Some([130; 64].into()),
        received_at: 1_700_000_000_000_003,
        corrects_clock: false,
        author: Author::Agent(PublicKey([9; 32])),
    };
    let others = [
        (Action::Report, Author::Unsigned),
        (Action::Join, Author::Listed),
        (Action::Remove, Author::Administrator),
        (Action::Expire { last_heard: 12 }, Author::Session),
        (Action::Report, Author::Unchecked),
        (Action::Report, Author::UnknownAgent),
        (Action::Report, Author::BadSignature),
        (Action::Report, Author::ClockSkew(Duration::from_secs(301))),
    ];
    let others = others.map(|(action, author)| CostReport {
        author,
        ..CostReport::for_action("south".to_owned(), action)
    });
    [signed].into_iter().chain(others).collect()
}
