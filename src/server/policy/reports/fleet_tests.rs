//! Fleets of agents over time: outages, new names, late reports and wrong clocks.

use std::time::Duration;

use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use weir_solver::{Change, Input, NetworkDefinition};

use super::membership::Interruptions;
use super::*;

const SECOND: i64 = 1_000_000;
const MAX_MEMBERS: usize = 64;

/// Does with reports what a session does.
#[derive(Default)]
struct Session {
    reports: Reports,
    rules: VotingRules,
    b: [f64; 4],
    /// The value of the input `breaker`, once it has been set.
    breaker: Option<f64>,
    now: i64,
    /// By how much the node's clock has been set since the session started.
    clock_correction: i64,
}

impl Session {
    fn new(aggregation: CostAggregation, time_to_live: Option<u64>) -> Self {
        let rules = VotingRules {
            aggregation,
            time_to_live: time_to_live.map(Duration::from_secs),
            min_reporters: None,
        };
        Self { rules, now: 10_000 * SECOND, ..Self::default() }
    }

    fn apply(&mut self, report: CostReport) -> Result<(), ReportError> {
        let mut report = CostReport { received_at: self.now, ..report };
        if self
            .reports
            .check(&mut report, self.b.len(), MAX_MEMBERS, self.now + self.clock_correction)?
            .is_some()
        {
            return Ok(());
        }
        let (update, votes) = self.reports.merge(&report, self.rules);
        for edit in update.b().iter() {
            let Change::Set(value) = edit.change else { unreachable!() };
            self.b[edit.position.row] = value;
        }
        if let Some(edits) = update.input_edits() {
            self.breaker = Some(edits.set[0].1);
        }
        self.reports.record(&report, votes, SystemVersion(0));

        let inputs = vec![Input::new("breaker")];
        let network = Network::new(NetworkDefinition { order: 4, inputs, ..Default::default() });
        assert!(self.reports.is_valid(self.b.len(), Some(&network.unwrap()), 64));
        Ok(())
    }

    fn report(&mut self, agent: impl ToString, value: f64) {
        self.apply(report(agent, vec![(0, value)])).unwrap();
    }

    /// Returns the state of the breaker and its quality after a report of it.
    fn report_breaker(&mut self, agent: &str, state: f64) -> (Option<f64>, InputQuality) {
        let inputs = [("breaker".to_owned(), state)].into();
        self.apply(CostReport { inputs, ..report(agent, vec![]) }).unwrap();
        (
            self.breaker,
            self.reports.quality_of(&InputId::named("breaker"), None, self.rules.aggregation),
        )
    }

    fn wait(&mut self, seconds: i64) {
        for _ in 0..seconds {
            self.now += SECOND;
            let interruptions = Interruptions::starting_at(0);
            let members = &self.reports.members;
            let lapses = members.lapses(self.rules.time_to_live, 48, &interruptions, self.now);
            for lapse in Vec::from_iter(lapses) {
                self.apply(lapse).unwrap();
            }
        }
    }

    /// Lets the `agents` report `value` once per second.
    fn run(&mut self, agents: &[&str], value: f64, seconds: i64) {
        for _ in 0..seconds {
            for agent in agents {
                self.report(agent, value);
            }
            self.wait(1);
        }
    }

    fn state(&self) -> (f64, usize) {
        (self.b[0], self.reports.doubtful_count(None))
    }
}

fn report(agent: impl ToString, costs: Vec<(u32, f64)>) -> CostReport {
    let empty = CostReport::for_action(agent.to_string(), Action::Report);
    CostReport { costs, author: Author::Unsigned, ..empty }
}

#[test]
fn minority_never_moves_an_entry_outside_the_honest_values() {
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    for trial in 0..200 {
        let fleet = rng.random_range(3..10);
        let (aggregation, faulty) = match trial % 2 {
            0 => (CostAggregation::Median, (fleet - 1) / 2),
            _ => (CostAggregation::TrimmedMean, fleet / 3),
        };
        let mut session = Session::new(aggregation, rng.random_bool(0.5).then_some(5));
        (0..fleet).for_each(|agent| session.report(agent, 100.0));

        for _ in 0..12 {
            let present = Vec::from_iter((0..fleet).filter(|_| rng.random_bool(0.5)));
            for _ in 0..rng.random_range(1..30) {
                for &agent in &present {
                    let lie = if rng.random() { 1e6 } else { -1e6 };
                    let honest = rng.random_range(90.0..110.0);
                    session.report(agent, if agent < faulty { lie } else { honest });
                    assert!((90.0..=110.0).contains(&session.b[0]), "trial {trial}");
                }
                session.wait(1);
                assert!((90.0..=110.0).contains(&session.b[0]), "trial {trial}");
            }
        }
    }
}

#[test]
fn entry_follows_a_quorum_and_is_doubtful_without_one() {
    let mut session = Session::new(CostAggregation::Median, None);
    session.run(&["a", "b", "c", "d", "e"], 100.0, 5);

    session.run(&["a", "b"], 400.0, 15);
    assert_eq!((session.state(), session.reports.members.silent()), ((100.0, 1), 3));

    session.run(&["a", "b", "c"], 400.0, 1);
    assert_eq!(session.state(), (400.0, 0));

    session.wait(100);
    assert_eq!(session.state(), (400.0, 1));
}

#[test]
fn unconfirmed_move_is_doubtful_until_the_fleet_has_shrunk() {
    let mut session = Session::new(CostAggregation::Median, None);
    session.run(&["a", "b", "c", "d", "e"], 100.0, 5);
    let mut disagree = |seconds| {
        for _ in 0..seconds {
            session.report("c", 1e6);
            session.run(&["a", "b"], 50.0, 1);
        }
        session.state()
    };

    assert_eq!(disagree(60), (100.0, 1));
    assert_eq!(disagree(600), (50.0, 0));
}

#[test]
fn fleet_that_changes_its_names_does_not_freeze() {
    for time_to_live in [None, Some(5)] {
        for lifetime in [4, 7, 30] {
            let mut session = Session::new(CostAggregation::Median, time_to_live);
            for generation in 0..40 {
                let names = ["a", "b", "c"].map(|name| format!("{name}-{generation}"));
                session.run(&names.each_ref().map(String::as_str), 100.0, lifetime);
            }
            session.run(&["a", "b", "c"], 400.0, 20);
            assert_eq!(session.state(), (400.0, 0), "{time_to_live:?}, {lifetime}");
        }
    }
}

#[test]
fn leaving_and_joining_does_not_lower_the_quorum() {
    let mut session = Session::new(CostAggregation::Median, Some(5));
    session.run(&["a", "b", "c", "d", "faulty"], 100.0, 2);
    session.wait(10);

    for _ in 0..10 {
        session.report("faulty", 1e6);
        session.apply(CostReport { withdraws: true, ..report("faulty", vec![]) }).unwrap();
    }

    assert_eq!(session.state(), (100.0, 1));
}

#[test]
fn silence_withdraws_no_part_of_a_sum() {
    let mut session = Session::new(CostAggregation::Sum, None);
    session.run(&["van", "truck"], 10.0, 5);

    session.run(&["van"], 5.0, 15);

    assert_eq!(session.state(), (15.0, 1));
}

#[test]
fn shuffled_and_repeated_reports_leave_the_newest_value_of_each_entry() {
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    for _ in 0..200 {
        let mut session = Session::new(CostAggregation::Median, None);
        let clock = session.now + rng.random_range(-3_600..=60) * SECOND;
        let mut newest = [0.0; 4];
        let mut messages = vec![];
        for step in 1..=12 {
            let rows = (0..4).filter(|_| rng.random_bool(0.3));
            let costs = Vec::from_iter(rows.map(|row| (row, f64::from(step))));
            for &(row, value) in &costs {
                newest[row as usize] = value;
            }
            let sent_at = Some(clock + i64::from(step) * 1_000);
            let message = CostReport { sent_at, ..report("gateway", costs) };
            messages.extend(vec![message; rng.random_range(1..3)]);
        }

        messages.shuffle(&mut rng);
        for message in messages {
            assert!(matches!(session.apply(message), Ok(()) | Err(ReportError::Outdated { .. })));
        }

        assert_eq!(session.b, newest);
    }
}

#[test]
fn late_report_does_not_restore_what_its_agent_has_withdrawn() {
    let mut session = Session::new(CostAggregation::Sum, None);
    let at = |sent_at, report| CostReport { sent_at: Some(sent_at), ..report };
    session.apply(at(2, CostReport { withdraws: true, ..report("car", vec![(1, 11.0)]) })).unwrap();

    assert!(session.apply(at(1, report("car", vec![(0, 11.0)]))).is_err());
    assert_eq!(session.b[..2], [0.0, 11.0]);
}

#[test]
fn report_is_accepted_after_a_fast_clock_is_corrected() {
    let mut session = Session::new(CostAggregation::Median, None);
    for (value, offset) in [(1.0, 60), (2.0, 0), (3.0, 0)] {
        let sent_at = Some(session.now + offset * SECOND);
        session.apply(CostReport { sent_at, ..report("meter", vec![(0, value)]) }).unwrap();
        assert_eq!(session.b[0], value);
        session.wait(1);
    }
}

#[test]
fn explicit_quorum_protects_a_cold_start() {
    let mut session = Session::new(CostAggregation::Median, None);
    session.rules.min_reporters = Some(3);

    session.report("faulty", 1e6);
    session.report("a", 100.0);
    assert_eq!(session.state(), (0.0, 1));

    session.report("b", 101.0);
    assert_eq!(session.state(), (101.0, 0));
}

#[test]
fn explicit_quorum_of_one_follows_the_last_agent() {
    let mut session = Session::new(CostAggregation::Median, None);
    session.rules.min_reporters = Some(1);
    session.run(&["a", "b", "c", "d", "e"], 100.0, 5);

    session.run(&["a"], 400.0, 15);

    assert_eq!(session.state(), (400.0, 0));
}

#[test]
fn breaker_is_never_half_open() {
    for aggregation in
        [CostAggregation::Median, CostAggregation::TrimmedMean, CostAggregation::WeightedAverage]
    {
        let mut session = Session::new(aggregation, None);
        for agent in ["a", "b", "c", "d"] {
            session.report_breaker(agent, 1.0);
        }

        assert_eq!(session.report_breaker("a", 0.0), (Some(1.0), InputQuality::Good));
        assert_eq!(session.report_breaker("b", 0.0), (Some(1.0), InputQuality::NoQuorum));
        assert_eq!(session.report_breaker("c", 0.0), (Some(0.0), InputQuality::Good));
    }
}

#[test]
fn input_that_has_never_had_a_quorum_stays_doubtful_after_a_withdrawal() {
    let mut session = Session::new(CostAggregation::Median, None);
    session.rules.min_reporters = Some(2);
    session.report_breaker("faulty", 0.0);

    session.apply(CostReport { withdraws: true, ..report("faulty", vec![]) }).unwrap();

    assert_eq!((session.breaker, session.reports.doubtful_count(None)), (None, 1));
}

#[test]
fn report_is_accepted_after_the_server_and_its_agent_are_set_back_together() {
    let mut session = Session::new(CostAggregation::Median, None);
    for (value, correction) in [(1.0, 0), (2.0, -3_600), (3.0, -3_600)] {
        session.clock_correction = correction * SECOND;
        let sent_at = Some(session.now + session.clock_correction);
        session.apply(CostReport { sent_at, ..report("meter", vec![(0, value)]) }).unwrap();
        assert_eq!(session.b[0], value);
        session.wait(1);
    }
}

#[test]
fn two_agents_that_contradict_each_other_are_doubtful() {
    let mut session = Session::new(CostAggregation::Median, None);
    session.report("a", 20.0);
    session.report("b", 22.0);
    assert_eq!(session.state(), (21.0, 0));

    session.report("b", 900.0);
    assert_eq!(session.state(), (460.0, 1));
}

#[test]
fn dead_agents_of_a_session_from_an_earlier_format_are_no_part_of_its_fleet() {
    let mut session = Session::new(CostAggregation::Median, None);
    let dead = ["a", "b", "c", "d"];
    let alive = ["e", "f", "g"];
    let mut slots = BTreeMap::new();
    let mut members = vec![];
    for (name, index) in dead.into_iter().chain(alive).zip(0..) {
        let age = if dead.contains(&name) { 3_600 * SECOND } else { 0 };
        slots.insert(name.to_owned(), AgentSlot { index, key: None, values: 1 });
        members.push((name.to_owned(), Member::new(AgentState::Active, session.now - age)));
    }
    let values = (0..7).map(|slot| StoredValue::new(slot, 100.0, 1.0)).collect();
    let votes = [(InputId::Entry(0), Votes { values, decision: None })].into();
    let members = members.into_iter().collect();
    session.reports = Reports::from_parts(votes, BTreeMap::new(), slots, BTreeMap::new(), members);

    session.run(&alive, 400.0, 400);
    assert_eq!(session.state(), (400.0, 0));

    session.wait(60);
    session.run(&["e"], 900.0, 60);
    assert_eq!(session.state(), (400.0, 1));
}

#[test]
fn late_report_in_the_log_of_an_earlier_version_admits_no_older_value() {
    let mut session = Session::new(CostAggregation::Median, None);
    let timed = |sent_at, costs| CostReport { sent_at: Some(sent_at), ..report("north", costs) };
    // A replay merges and records each report, without checking it.
    for logged in [timed(3_000, vec![(0, 3.0)]), timed(1_000, vec![(1, 1.0)])] {
        let (_, votes) = session.reports.merge(&logged, session.rules);
        session.reports.record(&logged, votes, SystemVersion(0));
    }

    let delayed = session.apply(timed(2_000, vec![(0, 2.0)]));
    assert!(matches!(delayed, Err(ReportError::Outdated { .. })), "{delayed:?}");
}
