//! Runs queries for entries, row probes and the system on the worker that holds the solve.
//!
//! A cold solve does not track the residuals of individual rows. Probing it therefore shows only
//! how large the residuals are and whether any rows are corrupted.

use std::collections::VecDeque;
use std::time::Duration;

use rand::SeedableRng;
use rand::seq::index;
use rand_chacha::ChaCha8Rng;
use weir_policy::idempotency::KeyStatus;
use weir_policy::scheduling::QuantumBudget;
use weir_policy::verification::{PROBE_ROWS, Verdict};
use weir_protocol::queries::system::SystemSnapshot;
use weir_protocol::status::AgentStatus;
use weir_runtime::moment::Moment;
use weir_runtime::stopwatch::Stopwatch;
use weir_solver::Update;
use weir_solver::advanced::entries::Deadline;
use weir_solver::advanced::{Claim, RowProbe, SolverExt, Work};
use weir_solver::{CancelToken, Network, OutputSelection};

use crate::error::NodeError;
use crate::query::{
    EntriesQuery, EntriesResult, OutputsResult, ProbeResult, Query, QueryReply, QueryResult,
    RowSample,
};
use crate::solve::replacement::ANALYSIS_PASSES;
use crate::solve::{AgentRules, Lanes, QuantumReport, Solve};

/// Number of matrix and factor entries after which a query for entries of `x` yields: about 10 ms.
/// Each slice has its own budget for pushes, so a limit in time would make results irreproducible.
const MAX_SLICE_ENTRIES: u64 = 1 << 22;

/// The workspace of a small factorization is larger than its session.
const MIN_FACTOR_BYTES: u64 = 8 << 20;

/// The progress of a quantum's queries. The system does not change until all have run.
pub(super) struct QueryBatch {
    remaining: VecDeque<Query>,
    agents: AgentRules,
    /// Present if a query for entries was interrupted.
    entries: Option<PartialEntries>,
    pub lanes: Lanes,
    pub report: QuantumReport,
}

/// The progress of a query for entries of `x`.
struct PartialEntries {
    deadline: Moment,
    result: EntriesResult,
}

impl QueryBatch {
    pub(super) fn new(
        queries: Vec<Query>,
        agents: AgentRules,
        lanes: Lanes,
        report: QuantumReport,
    ) -> Self {
        Self { remaining: queries.into(), agents, entries: None, lanes, report }
    }
}

impl Solve {
    /// Predicts the work of `queries`.
    pub(crate) fn query_work(&self, queries: &[Query]) -> Work {
        let entries = queries.iter().map(|query| match query {
            Query::Entries(request) => request.entries.len(),
            _ => 0,
        });
        let entries: usize = entries.sum();
        let reads = queries.iter().map(|query| match query {
            Query::Entries(_) | Query::ChangeOptions(_) => 0,
            Query::Probes(RowSample::All) => self.probe_work(self.solver.order()),
            Query::Probes(RowSample::Random { probes, .. }) => {
                self.probe_work(probes * PROBE_ROWS.min(self.solver.order()))
            }
            Query::Probes(RowSample::Rows(rows)) => self.probe_work(rows.len()),
            // The outputs of a system that is not solved may need a factorization.
            Query::Outputs(_) if !self.solver.is_settled() => ANALYSIS_PASSES * self.copy_work(),
            Query::Agents(_) => self.agent_list_work(),
            Query::Inputs(query) => self.input_list_work(&query.selection),
            Query::AnyApplied(sources) => sources.len() as u64,
            _ => self.copy_work(),
        });
        let nonzeros = reads.sum();
        let entries_work = self.solver.state().entry_query_work * entries as u64;
        entries_work + Work { nonzeros, flops: 2 * nonzeros }
    }

    /// Runs queries in order, and returns `false` if the slice ends before they do. Each call completes
    /// at least one query or entry.
    pub(super) fn run_queries(
        &mut self,
        batch: &mut QueryBatch,
        budget: &QuantumBudget,
        stopwatch: &mut Stopwatch,
        cancel: &CancelToken,
    ) -> bool {
        while let Some(query) = batch.remaining.front()
            && let Some(result) =
                self.run_query(query, batch.agents, &mut batch.entries, stopwatch, cancel)
        {
            batch.remaining.pop_front();
            batch.report.query_results.push(result);
            if budget.is_exhausted(stopwatch.elapsed(), false) {
                break;
            }
        }
        batch.remaining.is_empty()
    }

    /// Runs one query, or returns `None` and leaves its progress in `entries`.
    fn run_query(
        &mut self,
        query: &Query,
        agents: AgentRules,
        entries: &mut Option<PartialEntries>,
        stopwatch: &mut Stopwatch,
        cancel: &CancelToken,
    ) -> Option<QueryReply> {
        Some(match query {
            Query::Status(_)
            | Query::Labels(_)
            | Query::Solution(_)
            | Query::Alarms(_)
            | Query::StateChanges(_)
            | Query::Options(_) => {
                unreachable!("the session answers these without a worker")
            }
            Query::Entries(query) => {
                let progress = entries.get_or_insert_with(|| {
                    let deadline = stopwatch.now().after(query.options.time_budget);
                    PartialEntries { deadline, result: self.begin_entries(&query.entries) }
                });
                self.query_entries(query, progress, stopwatch, cancel);
                let complete = entries
                    .take_if(|partial| partial.result.entries.len() == query.entries.len())?;
                Ok(QueryResult::Entries(Box::new(complete.result)))
            }
            Query::Probes(sample) => {
                Ok(QueryResult::Probes(Box::new(self.probe(sample, stopwatch))))
            }
            Query::Outputs(selection) => {
                // The token that the solver was given is cancelled once the session has ended.
                self.solver.set_cancel_token(cancel.clone());
                self.outputs(selection, stopwatch).map(Box::new).map(QueryResult::Outputs)
            }
            Query::Record(_) => {
                let checkpoint = Box::new(self.checkpoint());
                stopwatch.lap(Work { nonzeros: self.copy_work(), flops: 0 });
                Ok(QueryResult::Checkpoint(checkpoint))
            }
            Query::Agents(_) => {
                let list = AgentStatus::list(
                    &self.reports,
                    agents.voting.aggregation,
                    agents.voting.time_to_live,
                );
                stopwatch.lap(Work { nonzeros: self.agent_list_work(), flops: 0 });
                Ok(QueryResult::Agents(Box::new(list)))
            }
            Query::Inputs(query) => {
                let result = self.list_inputs(query, agents.voting);
                stopwatch.lap(Work { nonzeros: self.input_list_work(&query.selection), flops: 0 });
                result.map(Box::new).map(QueryResult::Inputs).map_err(NodeError::from)
            }
            Query::AnyApplied(sources) => {
                // The content only tells a duplicate from a conflict, and neither is new.
                let is_new =
                    |source| self.accepted.lookup(source, &Update::new()) == KeyStatus::New;
                stopwatch.lap(Work { nonzeros: sources.len() as u64, flops: 0 });
                Ok(QueryResult::AnyApplied(Box::new(!sources.iter().all(is_new))))
            }
            Query::ChangeOptions(changes) => {
                self.change_options(*changes).map(Box::new).map(QueryResult::ChangeOptions)
            }
            Query::System(_) => Ok(QueryResult::System(Box::new(self.copy_system(stopwatch)))),
        })
    }

    /// Predicts the work of listing the agents, in matrix entries. Each value is sorted and looked up.
    fn agent_list_work(&self) -> u64 {
        const ENTRIES_PER_VALUE: usize = 32;
        let agents = self.members().active() + self.members().departed();
        (ENTRIES_PER_VALUE * (self.reports.value_count() + agents)) as u64
    }

    /// Estimates the number of matrix entries read to probe `rows` rows. Each entry is read twice: for
    /// the product and for the digest.
    fn probe_work(&self, rows: usize) -> u64 {
        let entries_per_row = 1 + self.solver.nonzeros() / self.solver.order().max(1);
        2 * (rows * entries_per_row) as u64
    }

    /// Predicts the work of copying the system, in entries.
    pub(super) fn copy_work(&self) -> u64 {
        let outputs = self.solver.network().map_or(0, Network::output_count);
        (self.solver.order() + self.solver.nonzeros() + outputs) as u64
    }

    fn copy_system(&self, stopwatch: &mut Stopwatch) -> SystemSnapshot {
        let matrix = self.solver.matrix();
        let b = self.solver.b().to_vec();
        stopwatch.lap(Work { nonzeros: self.copy_work(), flops: 0 });
        let network = self.solver.network().cloned();
        SystemSnapshot {
            system_version: self.system_version(),
            matrix,
            b,
            network,
            doubtful_inputs: self.doubtful_inputs(),
        }
    }

    fn outputs(
        &mut self,
        selection: &OutputSelection,
        stopwatch: &mut Stopwatch,
    ) -> Result<OutputsResult, NodeError> {
        let values = self.solver.outputs_within(selection, self.max_output_bytes());
        stopwatch.lap(Work { nonzeros: self.copy_work(), flops: 2 * self.copy_work() });
        let values = values?;
        let system_version = self.system_version();
        let converged = self.solver.is_settled();
        let doubtful_inputs = self.doubtful_inputs();
        Ok(OutputsResult {
            system_version,
            converged,
            doubtful_inputs,
            alarm_version: None,
            values,
        })
    }

    /// Returns the memory for a factor that outputs need because of islands. It is charged only once it
    /// exists, so it may at most double the session.
    pub(super) fn max_output_bytes(&self) -> u64 {
        self.solver.memory_bytes().max(MIN_FACTOR_BYTES)
    }

    /// Recomputes the residuals of the sampled rows and checks the state against them.
    pub(super) fn probe(&mut self, sample: &RowSample, stopwatch: &mut Stopwatch) -> ProbeResult {
        let started = stopwatch.elapsed();
        let system_version = self.system_version();
        let iteration = self.solver.iterations();
        let (claim, probe) = self.solver.probe();
        let verdict = evaluate_sample(&claim, sample, probe);
        let nonzeros = self.probe_work(verdict.rows);
        stopwatch.lap(Work { nonzeros, flops: 2 * nonzeros });
        let elapsed = stopwatch.elapsed().saturating_sub(started);
        let is_being_corrected = false;
        ProbeResult { system_version, iteration, claim, verdict, is_being_corrected, elapsed }
    }

    /// Switches a cold solve to live mode, like an update, and returns a result without entries.
    fn begin_entries(&mut self, rows: &[usize]) -> EntriesResult {
        self.go_live();
        let unknowns = self.solver.order();
        let nonzeros = self.solver.nonzeros();
        let labels = self.solver.network().and_then(Network::labels);
        EntriesResult {
            system_version: self.system_version(),
            unknowns,
            nonzeros,
            converged: self.solver.is_settled(),
            missed_feed_updates: false,
            doubtful_inputs: self.doubtful_inputs(),
            entries: vec![],
            labels: labels.map(|all| rows.iter().map(|&row| all[row].clone()).collect()),
            touched_entries: 0,
            elapsed: Duration::ZERO,
        }
    }

    /// Adds entries to `result` until it has all of them or the slice ends.
    fn query_entries(
        &mut self,
        EntriesQuery { entries, options }: &EntriesQuery,
        PartialEntries { deadline, result }: &mut PartialEntries,
        stopwatch: &mut Stopwatch,
        cancel: &CancelToken,
    ) {
        let mut options = options.solver;
        options.max_entries = options.max_entries.saturating_sub(result.touched_entries);
        let should_continue = || stopwatch.now() < *deadline && !cancel.is_cancelled();
        let mut entry_solver = self
            .solver
            .entry_solver(options, Deadline(&should_continue))
            .expect("the solver is live");

        let mut started_at = stopwatch.now();
        for (index, &entry) in entries.iter().enumerate().skip(result.entries.len()) {
            let found = entry_solver.solve(entry, entries.len() - index);
            let found = found.expect("the session has checked the range");
            let now = stopwatch.now();
            result.entries.push((found, now.since(started_at)));
            started_at = now;
            if entry_solver.touched_entries() >= MAX_SLICE_ENTRIES {
                break;
            }
        }

        let nonzeros = entry_solver.touched_entries();
        result.touched_entries += nonzeros;
        result.elapsed += stopwatch.lap(Work { nonzeros, flops: 2 * nonzeros });
    }
}

fn evaluate_sample(
    claim: &Claim,
    sample: &RowSample,
    probe_row: impl Fn(usize) -> RowProbe,
) -> Verdict {
    match sample {
        RowSample::All => Verdict::from_rows(claim, (0..claim.order).map(probe_row)),
        RowSample::Rows(rows) => Verdict::from_probes(claim, std::slice::from_ref(rows), probe_row),
        &RowSample::Random { probes, seed } => {
            Verdict::from_probes(claim, &sample_probes(probes, claim.order, seed), probe_row)
        }
    }
}

/// Samples `probes` sets of up to `PROBE_ROWS` distinct rows from `0..order`, each sorted in
/// ascending order.
fn sample_probes(probes: usize, order: usize, seed: u64) -> Vec<Vec<u32>> {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let probe = |_| {
        let sampled = index::sample(&mut rng, order, PROBE_ROWS.min(order));
        let mut rows: Vec<u32> = sampled.iter().map(|row| row as u32).collect();
        rows.sort_unstable();
        rows
    };
    (0..probes).map(probe).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn probe_rows_are_uniform_and_distinct() {
        let mut counts = vec![0u32; 1_000];
        for probe in sample_probes(2_000, 1_000, 3) {
            assert_eq!(probe.len(), PROBE_ROWS);
            assert!(probe.is_sorted_by(|a, b| a < b), "rows must be distinct and sorted");
            for row in &probe {
                counts[*row as usize] += 1;
            }
        }
        // Each count is binomial with mean 200 and standard deviation 13.4. Allow five standard
        // deviations.
        assert!(counts.iter().all(|count| (133..=267).contains(count)), "{counts:?}");
        assert_eq!(sample_probes(2, 3, 3), [[0, 1, 2], [0, 1, 2]]);
    }
}
