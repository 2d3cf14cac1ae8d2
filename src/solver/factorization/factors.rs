//! [`Factors`]: the factor of a matrix, and those with better pivots that solves have asked for.

use std::sync::{Arc, OnceLock};

use super::check::{Check, SolveWorkspace, Solved};
use super::options::Refine;
use crate::direct::{Block, Factor, FactorError, FactorWorkspace};
use crate::sparse::view::MatrixView;
use crate::types::cancel::CancelToken;

/// Every solve starts with the first factor, so its result does not depend on earlier solves.
#[derive(Debug)]
pub(super) struct Factors {
    /// A solver may share it, and copies it before it changes it.
    first: Arc<Factor>,
    /// Computed for the first solution that refinement cannot repair. `None` if there are no better
    /// pivots, or their factor is singular or too large.
    next: OnceLock<Option<Box<Self>>>,
}

impl Factors {
    pub(crate) fn new(first: Arc<Factor>) -> Self {
        Self { first, next: OnceLock::new() }
    }

    /// Returns the first factor, without any that has better pivots.
    pub(crate) fn first_only(&self) -> Self {
        Self { first: Arc::clone(&self.first), next: OnceLock::from(None) }
    }

    pub(crate) fn first(&self) -> &Arc<Factor> {
        &self.first
    }

    /// Returns the factor with the best pivots so far. New values start with that one.
    pub(crate) fn last(&self) -> &Arc<Factor> {
        self.known_next().map_or(&self.first, Self::last)
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        self.first.memory_bytes() + self.known_next().map_or(0, Self::memory_bytes)
    }

    fn known_next(&self) -> Option<&Self> {
        self.next.get()?.as_deref()
    }

    /// Returns the factors with better pivots, and computes the first of them if no solve has yet.
    fn next_or_compute(
        &self,
        matrix: MatrixView,
        cancel: &CancelToken,
    ) -> Result<Option<&Self>, FactorError> {
        // It is computed outside the lock, for which a process forked meanwhile would wait forever.
        if self.next.get().is_none() {
            let next = self.compute_next(matrix, cancel)?;
            // If another thread was faster, its result stays.
            let _ = self.next.set(next);
        }
        Ok(self.known_next())
    }

    /// Factorizes `matrix` with better pivots than those of `first`, in the memory that this leaves.
    ///
    /// # Errors
    /// Fails only if `cancel` is triggered. Any other failure gives `None`.
    fn compute_next(
        &self,
        matrix: MatrixView,
        cancel: &CancelToken,
    ) -> Result<Option<Box<Self>>, FactorError> {
        let first = &self.first;
        let better = first.with_better_pivots(matrix).or_else(|| first.with_skipped_pivots());
        let Some(mut factor) = better else { return Ok(None) };

        factor.options.max_work = f64::INFINITY;
        factor.options.max_memory_bytes =
            first.options.max_memory_bytes.saturating_sub(first.memory_bytes());
        match factor.complete(matrix, &mut FactorWorkspace::default(), cancel) {
            Ok(_) => Ok(Some(Box::new(Self::new(Arc::new(factor))))),
            Err(FactorError::Cancelled) => Err(FactorError::Cancelled),
            Err(_) => Ok(None),
        }
    }

    /// Solves `block` with one factor after another, until each column has passed its check or no
    /// factor is left. `accept` receives each result, with the columns for which it is the best so far.
    ///
    /// # Errors
    /// Fails only if `cancel` is triggered.
    pub(crate) fn solve<const K: usize>(
        &self,
        block: Block<K>,
        refine: Refine,
        workspace: &mut SolveWorkspace,
        cancel: &CancelToken,
        mut accept: impl FnMut(&Solved<K>, [bool; K]),
    ) -> Result<[Check; K], FactorError> {
        let solved = block.solve(&self.first, refine, workspace);
        accept(&solved, [true; K]);
        let mut best = solved.checks;

        // No pivots help a column whose right-hand side is not finite.
        let needs_pivots = |(check, b): (&Check, &[f64])| {
            !check.has_passed() && b.iter().all(|entry| entry.is_finite())
        };
        let mut current = self;
        while best.iter().zip(block.b).any(needs_pivots)
            && let Some(next) = current.next_or_compute(block.matrix, cancel)?
        {
            current = next;
            let solved = block.solve(&current.first, refine, workspace);

            let is_better = std::array::from_fn(|lane| {
                !best[lane].has_passed()
                    && solved.checks[lane].backward_error < best[lane].backward_error
            });
            accept(&solved, is_better);
            for lane in (0..K).filter(|&lane| is_better[lane]) {
                best[lane] = solved.checks[lane];
            }
        }
        Ok(best)
    }
}
