//! Reads of the current version, which can be later than the one that is being solved.
//!
//! A reader of `x` or of its residual temporarily turns the system into the current version, at a cost
//! that follows the backlog.

use super::Driver;
use super::backlog::Backlog;
use crate::accuracy::rounding::{add_up, mul_up};
use crate::analysis::Analysis;
use crate::sparse::csr::LinearSystem;
use crate::sparse::kernel;
use crate::system::System;
use crate::types::update::EntryIndex;

/// The current version, for a reader that must not cause a new measurement.
pub(crate) struct CurrentSystem<'a> {
    /// It has the current `A`, but perhaps an earlier `b`.
    pub system: &'a System,
    pub b: &'a [f64],
    /// The [`System::quotient`] for the current `b`.
    pub quotient: f64,
    /// The entries that were read to compute it.
    pub measured_entries: u64,
}

impl Driver {
    /// Returns the system as callers see it: with the backlog applied and, before the solver is
    /// live, with the progress of the engine in `x`.
    pub(crate) fn current(&mut self) -> &mut System {
        self.backlog.show(&mut self.system);
        if !self.is_live() {
            self.show_preview();
        }
        &mut self.system
    }

    /// Returns the current version while an iteration solves an earlier one, if `A` has a scaling vector. A
    /// backlog of edits of `b` alone is not written, because that would require a new measurement.
    pub(crate) fn current_with_b(&mut self) -> Option<CurrentSystem<'_>> {
        // A measurement rewrites `r`. Only a run is unaffected by that, because it has its own copy.
        if self.system.scaling().is_none() || !self.is_live() || !self.iterative.is_running() {
            return None;
        }
        if self.backlog.has_entries() {
            self.current();
        }

        let measured_entries = self.system.measure_cost();
        let quotient = self.system.quotient()?;

        // The quotient is `max |rᵢ| / wᵢ`, and an edit of `bᵢ` changes `rᵢ` by the same amount.
        let old_b = self.system.storage().b();
        let b = self.b();
        let w = self.system.scaling()?.w();
        let changes = self.backlog.edited_rows().map(|row| (b[row] - old_b[row]).abs() / w[row]);
        let change = mul_up(changes.fold(0.0, f64::max).next_up(), 1.0 + 4.0 * f64::EPSILON);
        let quotient = add_up(quotient, change);
        Some(CurrentSystem { system: &self.system, b, quotient, measured_entries })
    }

    /// Shows the progress of a live iteration in `x` until the next step or update. Returns whether
    /// one is running.
    pub(crate) fn show_progress(&mut self) -> bool {
        let is_running = self.iterative.is_running() && self.attempt.end.is_none();
        if is_running {
            self.knowledge.x_moves();
            self.current();
            self.show_preview();
        }
        is_running
    }

    fn show_preview(&mut self) {
        if self.hidden_iterate.is_none()
            && let Some(preview) = self.preview().filter(|x| kernel::max_abs(x).is_finite())
        {
            let iterate = std::mem::replace(self.system.x_mut(), preview);
            self.hidden_iterate = Some(iterate.clone());
            if !self.system.measure().norm.is_finite() {
                *self.system.x_mut() = iterate;
            }
        }
    }

    fn preview(&mut self) -> Option<Vec<f64>> {
        if self.is_surrogate_running() {
            Some(self.surrogate_mut().x())
        } else {
            self.iterative.preview(self.system.x())
        }
    }

    /// Returns whether [`current`](Self::current) would have to form a preview.
    pub(super) fn has_hidden_progress(&self) -> bool {
        let is_running = self.iterative.is_running() || self.is_surrogate_running();
        is_running && !self.is_live() && self.hidden_iterate.is_none()
    }

    /// Turns the system back into the version that is being solved.
    pub(super) fn hide_current(&mut self) {
        self.backlog.hide(&mut self.system);
        if let Some(x) = self.hidden_iterate.take() {
            *self.system.x_mut() = x;
        }
    }

    /// Makes what callers see permanent. No step may follow.
    pub(super) fn keep_current(&mut self) {
        self.current();
        self.hidden_iterate = None;
        self.backlog = Backlog::default();
    }

    pub(crate) fn order(&self) -> usize {
        self.system.order()
    }

    pub(crate) fn nonzeros(&self) -> usize {
        self.system.nonzeros() + self.backlog.new_entries()
    }

    pub(crate) fn b(&self) -> &[f64] {
        self.backlog.b().unwrap_or(self.system.storage().b())
    }

    /// Returns `A[row, col]` if it is stored.
    pub(crate) fn entry(&self, row: usize, col: usize) -> Option<f64> {
        self.backlog.entry(self.system.storage(), row, col)
    }

    /// Returns the stored entries in the rows and columns `nodes`, which ascend. Some may repeat.
    pub(crate) fn incident_entries(&mut self, nodes: &[u32]) -> Vec<EntryIndex> {
        self.system.build_columns();
        let stored =
            nodes.iter().flat_map(|&node| self.system.storage().row_and_column(node as usize));
        let is_listed = |index: usize| nodes.binary_search(&(index as u32)).is_ok();
        let waiting = self
            .backlog
            .edited_entries()
            .filter(|entry| is_listed(entry.row) || is_listed(entry.col));
        stored.chain(waiting).collect()
    }

    pub(crate) fn x(&mut self) -> &[f64] {
        if self.is_live() { self.system.x() } else { self.current().x() }
    }

    /// See [`System::take_moved_rows`].
    pub(crate) fn take_moved_rows(&mut self) -> Option<Vec<u32>> {
        self.system.take_moved_rows()
    }

    /// Returns a copy of the current system. O(nnz).
    pub(crate) fn to_system(&self) -> LinearSystem {
        self.backlog.to_system(self.system.storage())
    }

    pub(crate) fn into_system(mut self) -> LinearSystem {
        self.keep_current();
        self.system.into_system()
    }

    /// Returns the analysis of the current `A`. O(nnz) after `A` has changed.
    pub(crate) fn analysis(&self) -> &Analysis {
        self.analysis.get_or_init(|| {
            if self.backlog.has_entries() || !self.system.storage().overlay().is_empty() {
                Analysis::new(&self.to_system())
            } else {
                Analysis::new(self.system.storage().compressed())
            }
        })
    }
}
