//! The methods of [`Solver`] for networks, outputs and what-if queries.

use std::collections::BTreeSet;

use crate::accuracy::rounding::mul_up;
use crate::api::Solver;
use crate::error::{Error, ErrorKind};
use crate::network::alerts::Alerts;
use crate::network::edges::Edges;
use crate::network::islands::Islands;
use crate::network::outputs::{Errors, LimitState, OutputSelection, OutputValue, Reading};
use crate::network::weights::WeightSummary;
use crate::network::{Applied, Changes, Network, apply_update, check_length};
use crate::sparse::csr::CsrMatrix;
use crate::types::error_bound::{BoundKind, ErrorBound};
use crate::types::network::{NetworkError, NetworkField};
use crate::types::options::Options;
use crate::types::update::Update;
use crate::what_if::WhatIf;

impl Solver {
    /// Creates a solver for the system that the edges of `network` define. See [`Network`] for an
    /// example.
    ///
    /// # Errors
    /// Fails like [`new`](Self::new), or if `network` has no edges.
    pub fn from_network(network: Network, options: Options) -> Result<Self, Error> {
        let missing = || NetworkError::new("edges", "none").at(NetworkField::Edges, 0);
        let (a, b) = network.edges.as_ref().ok_or_else(missing)?.system();
        let mut solver =
            Self::new(a, b, options).map_err(|error| error.with_labels(Some(&network)))?;
        solver.driver.set_assembled(true);
        solver.network = Some(network);
        Ok(solver)
    }

    /// Attaches labels, inputs and outputs to the system, in place of any earlier ones.
    ///
    /// # Errors
    /// Fails if `network` has another number of unknowns, or edges that define another system, or
    /// inputs that the system does not [include](Network::include_inputs).
    pub fn set_network(&mut self, network: Network) -> Result<(), Error> {
        check_length(NetworkField::Labels, network.order(), self.order())?;
        if network.edges.as_ref().is_some_and(|edges| !edges.define(&self.matrix(), self.b())) {
            let error = NetworkError::new("edges that define the solver's system", "others");
            return Err(error.at(NetworkField::Edges, 0).into());
        }
        if network.has_vacancies() {
            network.check_vacant_b(self.b())?;
            network.check_vacant_entries(&self.matrix())?;
        }
        network.check_included(|row, col| match col {
            Some(col) => self.matrix_entry(row as usize, col as usize),
            None => self.b()[row as usize],
        })?;
        self.driver.set_assembled(network.has_edges());
        self.network = Some(network);
        self.inverse = None;
        self.weights = None;
        Ok(())
    }

    /// Returns the current labels, edges, inputs and outputs, if the system has any.
    pub fn network(&self) -> Option<&Network> {
        self.network.as_ref()
    }

    /// Works like [`apply`](Self::apply), and returns what `update` has changed.
    ///
    /// # Errors
    /// Same as [`apply`](Self::apply).
    pub fn apply_and_translate<'u>(&mut self, update: &'u Update) -> Result<Applied<'u>, Error> {
        self.live_driver()?;
        let applied =
            apply_update(update, &mut self.driver, &mut self.network, &mut self.rounding)?;
        if applied.edits.edits_matrix() {
            self.matrix_changed();
        }
        Ok(applied)
    }

    /// Returns the selected outputs of the current `x`, so call [`settle`](Self::settle) first.
    /// Takes O(n + edges), times log n with other outputs or negative weights.
    ///
    /// If edges define the system and it has islands, or the solver has failed, the outputs come
    /// from the factorization of [`what_if`](Self::what_if) instead. Those of the grounded part are
    /// therefore accurate even after `settle` has failed. The same holds if a weight is negative
    /// and the solver has a factor or guarantees fewer than three digits.
    ///
    /// # Errors
    /// Fails if a listed output does not exist, or if that factorization is cancelled.
    pub fn outputs(&mut self, selection: &OutputSelection) -> Result<Vec<OutputValue>, Error> {
        self.read_outputs(selection, u64::MAX)
    }

    /// Works like [`outputs`](Self::outputs), but builds no factor larger than `max_bytes`.
    pub(crate) fn read_outputs(
        &mut self,
        selection: &OutputSelection,
        max_bytes: u64,
    ) -> Result<Vec<OutputValue>, Error> {
        let indices = self.network().unwrap_or(&Network::empty(self.order())).select(selection)?;
        let islands = self.islands();
        if self.has_better_outputs_in_factor(&islands) {
            match self.what_if_within(max_bytes) {
                Ok(what_if) => return what_if.base(selection),
                Err(error) if error.kind() == ErrorKind::Cancelled => return Err(error),
                // The bounds of a reading hold for any `x`.
                Err(_) => {}
            }
        }

        let describe = |reading: &Reading<'_>, _: &[f64]| {
            indices.iter().map(|&index| reading.value(index)).collect()
        };
        Ok(self.read_iterate(&indices, &islands, describe))
    }

    /// Implements [`SolverExt::screen_limits`](crate::advanced::SolverExt::screen_limits).
    pub(crate) fn outputs_of_concern(&mut self, alerts: &Alerts) -> Vec<OutputValue> {
        let Some(network) = self.network() else { return vec![] };
        let is_limited = |index: &usize| network.limits[*index].is_set();
        let plain = (network.edge_count()..network.output_count()).filter(is_limited);
        let plain = Vec::from_iter(plain);
        let alerted = alerts.names().filter_map(|name| network.find_output(name));
        let mut concerning = BTreeSet::from_iter(alerted.filter(is_limited));

        let describe = |reading: &Reading<'_>, x: &[f64]| {
            let candidates = reading.edges_near_limits(x).into_iter().chain(plain.iter().copied());
            concerning
                .extend(candidates.filter(|&index| reading.state(index) != LimitState::Within));
            concerning.into_iter().map(|index| reading.value(index)).collect()
        };
        let islands = self.islands();
        self.read_iterate(&plain, &islands, describe)
    }

    fn edges(&self) -> Option<&Edges> {
        self.network()?.edges.as_ref()
    }

    fn edges_with_weights(&mut self) -> Option<(&Edges, &mut WeightSummary)> {
        let edges = self.network.as_ref()?.edges.as_ref()?;
        Some((edges, self.weights.get_or_insert_with(|| WeightSummary::new(edges))))
    }

    fn islands(&mut self) -> Islands {
        self.edges_with_weights().map(|(edges, weights)| weights.islands(edges)).unwrap_or_default()
    }

    /// Returns whether the residual alone proves a bound on every flow, as it does without negative weights.
    fn are_flows_provable(&mut self) -> bool {
        self.edges_with_weights().is_some_and(|(_, weights)| !weights.has_negative)
    }

    /// Returns whether the outputs should come from the factorization of a snapshot, instead of from `x`.
    fn has_better_outputs_in_factor(&mut self, islands: &Islands) -> bool {
        if self.edges().is_none() {
            return false;
        }
        let wants_better_bounds = !self.are_flows_provable()
            && self.is_settled()
            && (self.driver.last_factor().is_some() || !self.error_bound().is_tight());
        wants_better_bounds || !islands.groups.is_empty() || self.driver.failure().is_some()
    }

    /// Calls `read` with the current `x`, and with bounds that hold for the outputs with these `indices`.
    fn read_iterate<T>(
        &mut self,
        indices: &[usize],
        islands: &Islands,
        read: impl FnOnce(&Reading<'_>, &[f64]) -> T,
    ) -> T {
        let are_flows_provable = self.are_flows_provable();
        let bound = if are_flows_provable { ErrorBound::NONE } else { self.error_bound() };
        let is_reliable = self.is_settled() || bound.kind == BoundKind::Proven;
        let ErrorBound { kind, absolute, .. } = if is_reliable { bound } else { ErrorBound::NONE };
        let mut errors =
            Errors { flow: None, estimated_flow: f64::INFINITY, x: absolute, x_kind: kind };

        // The last entry is that of ground.
        let mut x = self.iterate();
        x.push(0.0);

        // The solver's bound refers to `A`, whose sums of weights are rounded. These refer to the edges.
        if let Some((edges, weights)) = self.edges_with_weights() {
            let residual = flow_residual_bound(edges, islands, &x);
            let mut x_error = || mul_up(weights.max_resistance(edges), residual);
            if are_flows_provable {
                let reads_x = indices.iter().any(|&index| index >= edges.values.len());
                errors.flow = Some(residual);
                errors.x = if reads_x { x_error() } else { f64::INFINITY };
                errors.x_kind = BoundKind::Proven;
            } else {
                errors.x = absolute.max(x_error());
                errors.x_kind = BoundKind::Estimated;
            }
        }

        let empty = Network::empty(self.order());
        let network = self.network().unwrap_or(&empty);
        let changes = &Changes::default();
        read(&Reading { network, changes, islands, x: &|node| x[node as usize], errors }, &x)
    }

    /// Returns a snapshot of the current system for what-if and sensitivity queries. Later updates
    /// do not affect it, and it does not change `x`.
    ///
    /// It shares the factorization that keeps `x` solved, and builds that if there is none. A call
    /// then costs a few solves.
    ///
    /// # Errors
    /// Same as [`WhatIf::new`].
    pub fn what_if(&mut self) -> Result<WhatIf, Error> {
        self.what_if_within(u64::MAX)
    }

    /// Returns a snapshot for which no new factor larger than `max_bytes` is built.
    fn what_if_within(&mut self, max_bytes: u64) -> Result<WhatIf, Error> {
        let network = self.network.clone().unwrap_or_else(|| Network::empty(self.order()));
        let system = match &network.edges {
            Some(edges) => edges.system(),
            None => self.driver.to_system().into_parts(),
        };

        let mut options = self.options().clone();
        let cancel = self.driver.cancel_token().clone();
        let may_share =
            max_bytes >= options.max_memory_bytes || self.driver.last_factor().is_some();
        options.max_memory_bytes = options.max_memory_bytes.min(max_bytes);

        // The snapshot has another matrix if it grounds islands.
        let shared_factor = |a: &CsrMatrix| {
            let is_same_entry = |(value, (row, col)): (&f64, (u32, u32))| {
                self.driver.entry(row as usize, col as usize).unwrap_or(0.0) == *value
            };
            let is_shared = may_share
                && a.iter().all(is_same_entry)
                && self.driver.singularity().undetermined.is_empty();
            Ok(if is_shared { self.driver.share_factor(f64::INFINITY)? } else { None })
        };
        let what_if = WhatIf::reusing(
            system,
            network,
            self.inverse.take(),
            shared_factor,
            &options,
            &cancel,
        )?;
        self.inverse = Some(what_if.inverse());
        Ok(what_if)
    }
}

/// Returns a bound on `‖r‖₁`, computed from the flows of `x`, whose last entry is that of ground.
fn flow_residual_bound(edges: &Edges, islands: &Islands, x: &[f64]) -> f64 {
    let unchanged = Changes::default();
    let (x, _) = x.as_chunks::<1>();
    let mut r = vec![[0.0]; x.len()];
    let [residual] = edges.measure([(&unchanged, islands)], x, &mut r, |_, _| {});
    residual.bound
}
