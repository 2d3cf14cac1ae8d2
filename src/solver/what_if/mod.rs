//! [`WhatIf`]: evaluates changes of a system without applying them.
//!
//! `base.rs` solves the unchanged system, which is the *base case*, and `cases.rs` the changed ones.
//! `comparison.rs` builds the result of each case, whose types are in `report.rs`. For a report of
//! limits, `screen.rs` picks the outputs to examine, and `baseline.rs` decides which are reported.

mod base;
mod baseline;
mod cases;
mod comparison;
mod compensation;
pub(crate) mod explanation;
mod flow_gain;
mod ranking;
pub(crate) mod report;
mod screen;
mod selected;
pub(crate) mod sensitivities;

use std::sync::Arc;

use crate::direct::Factor;
use crate::error::{Diagnosis, Error};
use crate::network::outputs::{LimitState, OutputSelection, OutputValue};
use crate::network::{Network, check_length};
use crate::sparse::csr::{CsrMatrix, LinearSystem};
use crate::types::cancel::CancelToken;
use crate::types::network::NetworkField;
use crate::types::options::Options;
use crate::types::update::Update;

use base::Base;
pub(crate) use base::Inverse;
use baseline::Baseline;
use cases::{Solved, Visitor};
use comparison::Comparison;
use report::{CaseResult, Report};
use screen::Screen;
use selected::Selected;

/// A factorized snapshot of a system, which answers what-if and sensitivity queries.
///
/// A case is an [`Update`] that is evaluated but not applied. Its result does not depend on the
/// other cases. All methods take `&self`, so threads can share a snapshot.
///
/// If edges define the system, a case may split it. The islands are then reported, and the rest of
/// the network is solved as usual, with ground making up for the lost injections.
///
/// # Examples
/// ```
/// use weir_solver::{CancelToken, Edge, Limits, Network, NetworkDefinition, Report, Solver};
///
/// let line = |name| Edge::new(name, 0, 1, 10.0).with_limits(Limits::symmetric(0.8));
/// let edges = Some(vec![line("L1"), line("L2"), Edge::to_ground("G", 1, 20.0)]);
/// let b = vec![1.0, -0.4];
/// let definition = NetworkDefinition { order: 2, edges, b, ..Default::default() };
/// let what_if = Solver::from_network(Network::new(definition)?, Default::default())?.what_if()?;
///
/// let outages = Vec::from_iter(what_if.each_edge().map(|(_name, outage)| outage));
/// let results = what_if.evaluate(&outages, &Report::Limits, &CancelToken::new())?;
/// assert_eq!(results[0].clone()?.values[0].name, "L2"); // overloaded without L1
/// assert_eq!(results[2].clone()?.islands[0].count, 2); // cut off without G
/// # Ok::<(), weir_solver::Error>(())
/// ```
#[derive(Debug)]
pub struct WhatIf {
    base: Base,
    baseline: Baseline,
    screen: Screen,
    options: Options,
}

/// The result of one case of [`WhatIf::flows_outside`].
#[derive(Debug, Clone, Default, PartialEq)]
pub struct CaseFlows {
    /// The index of each selected edge, with its flow in the case.
    pub flows: Vec<(usize, f64)>,
    /// The number of islands that the case creates or changes.
    pub island_count: usize,
}

impl WhatIf {
    /// Factorizes and solves `A x = b`, where `a` is n × n and `b` has length n. If `network` has
    /// edges, they define the system instead. Of `options`, only `max_memory_bytes` is used.
    ///
    /// # Errors
    /// Fails if the input is invalid, `cancel` is triggered, or `A` is singular for a reason other
    /// than an island among edges.
    pub fn new(
        a: CsrMatrix,
        b: Vec<f64>,
        network: Option<Network>,
        options: &Options,
        cancel: &CancelToken,
    ) -> Result<Self, Error> {
        Self::with_previous(None, (a, b), network, options, cancel)
    }

    /// Works like [`new`](Self::new), but shares the factorization of `previous` if `A` is the same,
    /// and reuses its ordering if the pattern is.
    ///
    /// # Errors
    /// Same as [`new`](Self::new).
    pub fn with_previous(
        previous: Option<&Self>,
        (a, b): (CsrMatrix, Vec<f64>),
        network: Option<Network>,
        options: &Options,
        cancel: &CancelToken,
    ) -> Result<Self, Error> {
        let system = LinearSystem::new(a, b).map_err(Diagnosis::System)?;
        let network = network.unwrap_or_else(|| Network::empty(system.order()));
        check_length(NetworkField::Labels, network.order(), system.order())?;
        let system =
            network.edges.as_ref().map_or_else(|| system.into_parts(), |edges| edges.system());
        // The norms of residuals are weighted differently with edges.
        let previous =
            previous.filter(|previous| previous.network().has_edges() == network.has_edges());
        Self::reusing(system, network, previous.map(Self::inverse), |_| Ok(None), options, cancel)
    }

    /// Creates a snapshot with as much of the `previous` factorization as is still valid.
    pub(crate) fn reusing(
        system: (CsrMatrix, Vec<f64>),
        network: Network,
        previous: Option<Arc<Inverse>>,
        shared: impl FnOnce(&CsrMatrix) -> Result<Option<Arc<Factor>>, Error>,
        options: &Options,
        cancel: &CancelToken,
    ) -> Result<Self, Error> {
        let base = Base::new(system, network.clone(), previous, shared, options, cancel);
        let base = base.map_err(|error| error.with_labels(Some(&network)))?;
        let baseline = Baseline::new(&base);
        let screen = Screen::new(&base, &baseline);
        Ok(Self { base, baseline, screen, options: options.clone() })
    }

    /// Returns whether both snapshots use one factorization.
    pub fn shares_factorization(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.base.inverse, &other.base.inverse)
    }

    pub(crate) fn inverse(&self) -> Arc<Inverse> {
        Arc::clone(&self.base.inverse)
    }

    /// Returns the network of the snapshot, which is empty if the system has none.
    pub fn network(&self) -> &Network {
        &self.base.network
    }

    /// Returns whether no factor fits in memory, so that each case costs an iterative solve.
    pub fn is_iterative(&self) -> bool {
        self.base.inverse.factorization.is_iterative()
    }

    /// Returns the size in bytes, including the workspace of one [`evaluate`](Self::evaluate) call.
    pub fn memory_bytes(&self) -> u64 {
        let n = self.network().order();
        let outputs = self.network().output_count();
        self.base.inverse.memory_bytes()
            + self.network().memory_bytes()
            + self.base.flow_gain.memory_bytes()
            + (192 * n + 72 * outputs) as u64
    }

    /// Iterates over the edges in service, each with its name and its outage. These are the cases
    /// of an N-1 analysis.
    pub fn each_edge(&self) -> impl Iterator<Item = (&str, Update)> {
        let values = self.network().edges.iter().flat_map(|edges| &edges.values);
        let in_service = values.enumerate().filter(|(_, values)| values.is_in_service());
        in_service.map(|(edge, _)| {
            (self.network().output_name(edge), std::mem::take(Update::new().set_edge(edge, 0.0)))
        })
    }

    /// Returns the selected outputs without any change.
    ///
    /// # Errors
    /// Fails if a listed output does not exist.
    pub fn base(&self, selection: &OutputSelection) -> Result<Vec<OutputValue>, Error> {
        let indices = self.network().select(selection)?;
        Ok(self
            .base
            .read(|reading| indices.into_iter().map(|index| reading.value(index)).collect()))
    }

    /// Counts the outputs with limits that are in `state` without any change. No case reports an
    /// [undetermined](LimitState::Undetermined) one, so its limits are not checked.
    pub fn count_base(&self, state: LimitState) -> usize {
        let base = self.base(&OutputSelection::Limited).expect("this selection names no output");
        base.iter().filter(|output| output.state == state).count()
    }

    /// Returns the largest number of values that `report` yields for one case.
    ///
    /// # Errors
    /// Fails if `report` names an output or unknown that does not exist.
    pub fn report_length(&self, report: &Report) -> Result<usize, Error> {
        Ok(Selected::new(report, self.network())?.len(self.network()))
    }

    /// Evaluates `cases`, each on its own, and returns their results in order.
    ///
    /// Eight cases share one pass over the factor and one over the edges or `A`. A case that
    /// changes `A` at more than 32 unknowns, makes it nearly singular, or adds or removes nodes or
    /// edges costs a factorization. Pass at least 64 cases per call for full speed.
    ///
    /// # Errors
    /// Fails if `report` is invalid or `cancel` is triggered. A case that is invalid or has no
    /// solution gets an error in its place, and does not affect the others.
    pub fn evaluate(
        &self,
        cases: &[Update],
        report: &Report,
        cancel: &CancelToken,
    ) -> Result<Vec<Result<CaseResult, Error>>, Error> {
        let selected = Selected::new(report, self.network())?;
        let mut results = vec![Ok(CaseResult::default()); cases.len()];
        let describe = |case: Solved| self.case_result(&case, &selected);
        let visit: &mut Visitor = &mut |index, case| results[index] = case.and_then(describe);
        self.solve_cases(cases, &self.screen.quiet_ranges, cancel, visit)?;
        Ok(results)
    }

    /// Returns the result of a solved `case`. `selected` has the indices of the base case.
    fn case_result(&self, case: &Solved, selected: &Selected) -> Result<CaseResult, Error> {
        let Self { base, baseline, screen, .. } = self;
        if !case.is_restructured {
            return Ok(Comparison { base, baseline, screen, case }.result(selected));
        }

        let changed = case.reading.network;
        let baseline = &baseline.reindexed(&base.network, changed);
        let selected = selected.reindexed(&base.network, changed)?;
        Ok(Comparison { base, baseline, screen, case }.result(&selected))
    }

    /// Works like [`evaluate`](Self::evaluate), but returns the flows that are not strictly inside
    /// their `ranges`. Flows in islands and new edges are left out.
    ///
    /// To find the extremes of all flows in O(edges) memory, pass the extremes of the earlier cases.
    ///
    /// # Errors
    /// Fails unless there is one range for each edge, and otherwise like `evaluate`.
    pub fn flows_outside(
        &self,
        cases: &[Update],
        ranges: &[[f64; 2]],
        cancel: &CancelToken,
    ) -> Result<Vec<Result<CaseFlows, Error>>, Error> {
        check_length(NetworkField::Selection, ranges.len(), self.network().edge_count())?;
        let mut results = vec![Ok(CaseFlows::default()); cases.len()];

        let select = |Solved { reading, suspects, is_restructured, .. }: Solved| {
            let flow = |index: usize| {
                let edge = if is_restructured {
                    self.network().find_output(reading.network.output_name(index))?
                } else {
                    index
                };
                let [low, high] = *ranges.get(edge)?;
                let value = reading.output(index)?.value;
                let edges = reading.network.edges.as_ref()?;
                let is_cut_off = reading.islands.of(edges.topology.ends[index][0]).is_some()
                    && edges.values_after(reading.changes, index as u32).is_in_service();
                (!is_cut_off && (value <= low || value >= high)).then_some((edge, value))
            };
            let edges = screen::candidates(suspects, reading)
                .into_iter()
                .filter(|&index| index < reading.network.edge_count());
            let island_count = reading.islands.new_since(&self.base.islands).count();
            CaseFlows { flows: edges.filter_map(flow).collect(), island_count }
        };

        let visit: &mut Visitor = &mut |index, case| results[index] = case.map(select);
        self.solve_cases(cases, ranges, cancel, visit)?;
        Ok(results)
    }
}
