use std::ops::Range;
use std::time::Duration;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use weir_solver::Change;

use super::*;
use crate::reports::membership::Interruptions;

const LIMIT: usize = 64;

#[test]
fn saved_values_are_valid_up_to_the_limit_of_earlier_versions() {
    for (agents, value, is_valid) in [(64, 1e98, true), (1, 2e98, false), (101, 1e98, false)] {
        let mut reports = Reports::default();
        for agent in 0..agents {
            record(&mut reports, &report(agent, vec![(0, value)]), SystemVersion(1));
        }
        assert_eq!(reports.is_valid(1, None, 64), is_valid, "{agents} values of {value}");
    }
}

fn report(agent: usize, costs: Vec<(u32, f64)>) -> CostReport {
    let author = Author::Agent(PublicKey(blake3::hash(&agent.to_le_bytes()).into()));
    CostReport { agent: agent.to_string(), costs, author, ..CostReport::default() }
}

fn record(reports: &mut Reports, report: &CostReport, version: SystemVersion) {
    let rules =
        VotingRules { aggregation: CostAggregation::Sum, time_to_live: None, min_reporters: None };
    let (_, votes) = reports.merge(report, rules);
    reports.record(report, votes, version);
}

fn withdrawal(agent: usize) -> CostReport {
    CostReport { withdraws: true, ..report(agent, vec![]) }
}

/// Returns the rows and values that `report` sets. The time to live is 10 s.
fn edits(
    reports: &Reports,
    report: &CostReport,
    aggregation: CostAggregation,
) -> Vec<(usize, f64)> {
    let time_to_live = Some(Duration::from_secs(10));
    let (update, _) =
        reports.merge(report, VotingRules { aggregation, time_to_live, min_reporters: None });
    let b = update.b();
    let edits = b.iter().map(|edit| {
        let Change::Set(value) = edit.change else { unreachable!() };
        (edit.position.row, value)
    });
    edits.collect()
}

#[test]
fn random_reports_and_withdrawals_match_a_reference_model() {
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    let mut reports = Reports::default();
    // The agent, the row and the value of each value that should be stored.
    let mut model = Vec::<(usize, u32, f64)>::new();
    let mut rejected = 0;
    let mut sums = [0.0; 3];
    let mut last_values = [None; 3];
    for step in 0..3_000 {
        let agent = rng.random_range(0..90);
        let row = rng.random_range(0..3);
        let value = step as f64;
        let costs = if rng.random_bool(0.7) { vec![(row, value)] } else { vec![] };
        let withdraws = costs.is_empty() || rng.random();
        let report = CostReport { withdraws, ..report(agent, costs.clone()) };

        let others: BTreeSet<_> =
            model.iter().map(|(author, ..)| *author).filter(|author| *author != agent).collect();
        let is_full = others.len() == LIMIT && !costs.is_empty();
        assert_eq!(reports.check(&mut report.clone(), 3, LIMIT, 0).is_err(), is_full);
        if is_full {
            rejected += 1;
            continue;
        }

        model.retain(|&(author, listed_row, _)| {
            author != agent || !report.withdraws && (costs.is_empty() || listed_row != row)
        });
        model.extend(costs.iter().map(|_| (agent, row, value)));
        for (row, sum) in edits(&reports, &report, CostAggregation::Sum) {
            sums[row] = sum;
        }
        for (row, value) in edits(&reports, &report, CostAggregation::Last) {
            last_values[row] = Some(value);
        }
        record(&mut reports, &report, SystemVersion(step));

        for row in 0..3 {
            let listed = model.iter().filter(|(_, listed_row, _)| *listed_row as usize == row);
            let values = listed.map(|&(.., value)| value);
            assert_eq!(sums[row], values.clone().sum::<f64>());
            assert_eq!(last_values[row], values.reduce(f64::max).or(last_values[row]));
        }
    }

    assert!(rejected > 0);
    assert!(reports.memory_bytes() > 24 * model.len() as u64);

    for agent in 0..90 {
        for (row, sum) in edits(&reports, &withdrawal(agent), CostAggregation::Sum) {
            sums[row] = sum;
        }
        record(&mut reports, &withdrawal(agent), SystemVersion(0));
    }
    assert_eq!(sums.map(f64::to_bits), [0; 3]);
    assert_eq!(reports.members.active(), 0);
    assert_eq!(Reports { members: Membership::default(), ..reports }, Reports::default());
}

/// Sends the value of each agent for row 0 at its time, and checks for
/// expiries every second. The time to live is 10 s. Returns the last aggregate that was set.
fn aggregate_after(
    reports: &mut Reports,
    aggregation: CostAggregation,
    values: &[(usize, f64, i64)],
    seconds: Range<i64>,
) -> Option<f64> {
    let time_to_live = Some(Duration::from_secs(10));
    let rules = VotingRules { aggregation, time_to_live, min_reporters: None };
    let mut aggregate = None;
    for second in seconds {
        let now = second * 1_000_000;
        let due = values.iter().filter(|(_, _, sent_at)| *sent_at == second);
        let mut log = Vec::from_iter(due.map(|&(agent, value, _)| report(agent, vec![(0, value)])));
        log.extend(reports.members.lapses(
            time_to_live,
            LIMIT,
            &Interruptions::starting_at(0),
            now,
        ));

        for entry in log {
            let entry = CostReport { received_at: now, ..entry };
            for (_, value) in edits(reports, &entry, aggregation) {
                aggregate = Some(value);
            }
            let (_, votes) = reports.merge(&entry, rules);
            reports.record(&entry, votes, SystemVersion(0));
        }
    }
    aggregate
}

#[test]
fn agents_that_fail_together_leave_their_aggregate() {
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    for _ in 0..200 {
        let mut values = [4.2, 4.3, 1_000.0];
        values.rotate_left(rng.random_range(0..3));
        let last_reports = [0, 1, 2].map(|agent| (agent, values[agent], rng.random_range(0..=4)));
        let mut reports = Reports::default();

        let median = aggregate_after(&mut reports, CostAggregation::Median, &last_reports, 0..20);
        assert_eq!(median, Some(4.3));
        assert!(!reports.has_values());
    }
}

#[test]
fn overdue_agent_that_returns_drops_the_expired_values_from_its_entries() {
    let mut reports = Reports::default();
    let median = CostAggregation::Median;
    assert_eq!(
        aggregate_after(&mut reports, median, &[(0, 2.0, 0), (1, 4.0, 3)], 0..12),
        Some(3.0)
    );

    let other_entry = CostReport { received_at: 12_000_000, ..report(1, vec![(1, 7.0)]) };

    assert_eq!(edits(&reports, &other_entry, median), [(0, 4.0), (1, 7.0)]);
}

#[test]
fn sum_is_zero_once_its_agents_have_expired_together() {
    let values = [(0, 11.0, 0), (1, 150.0, 0)];
    let sum = |seconds| {
        aggregate_after(&mut Reports::default(), CostAggregation::Sum, &values, 0..seconds)
    };
    assert_eq!([sum(10), sum(11)], [Some(161.0), Some(0.0)]);
}

#[test]
fn oldest_departed_agent_is_dropped_at_the_limit() {
    let mut reports = Reports::default();
    let with_time = |sent_at, report| CostReport { sent_at: Some(sent_at), ..report };
    for agent in 0..=MAX_TRACKED_AGENTS {
        let costs = if agent == 0 { vec![(0, 1.0)] } else { vec![] };
        let report = CostReport { costs, ..withdrawal(agent) };
        record(&mut reports, &with_time(5, report), SystemVersion(agent as u64));
    }
    let is_known =
        |agent| reports.check(&mut with_time(4, withdrawal(agent)), 1, LIMIT, 0).is_err();
    assert_eq!([0, 1, 2].map(is_known), [true, false, true]);
}
