//! [`Entry`]: one matrix in the cache, with its factor or what is known instead.

use std::sync::Arc;

use super::{Cached, Reuse};
use crate::direct::{EliminationOrder, FactorCost, ordering_work};
use crate::error::Error;
use crate::factorization::Factorization;
use crate::factorization::factored::Factored;
use crate::factorization::stored::StoredMatrix;
use crate::sparse::kernel;
use crate::sparse::view::{Field, MatrixView};

/// A pattern with dropped entries may have far less fill. Padding is therefore charged with this
/// multiple of its share of each factorization. An entry pads no more once that adds up to an ordering.
const PADDING_CHARGE: f64 = 4.0;

#[derive(Debug, Clone)]
pub(super) struct Entry {
    pub factored: Arc<Factored>,
    pub state: State,
    pub key: Key,
    /// The number of times that a later matrix has added entries to the pattern.
    pub unions: u32,
    /// The work that padding has been charged with since a matrix needed none.
    pub padding_work: f64,
    /// Whether a pattern like this one has occurred more than once.
    pub is_used: bool,
    /// The number of the call that has created the entry.
    pub call: u64,
    /// Whether the matrix has returned after it was overwritten.
    pub is_recurring: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Key {
    pub field: Field,
    pub order: usize,
    pub fingerprint: u64,
}

#[derive(Debug, Clone)]
pub(super) enum State {
    Factorized,
    /// A Cholesky factorization has failed. Only its analysis is reused.
    Rejected,
    /// Contains a guess of a null vector. Later matrices often share it, as Laplacians do.
    Singular(Arc<[f64]>),
    /// A factor would cost so much, and this matrix has had so many right-hand sides.
    Iterated {
        factor: FactorCost,
        solves: f64,
    },
}

impl Key {
    pub(super) fn of(matrix: MatrixView) -> Self {
        // This cheap hash only decides which matrices are compared first.
        let term = |(index, value): (usize, &f64)| value.to_bits().rotate_left(index as u32);
        let fingerprint = kernel::vectorized(
            #[inline(always)]
            || matrix.values().iter().enumerate().map(term).fold(0, u64::wrapping_add),
        );
        Self { field: matrix.field(), order: matrix.order(), fingerprint }
    }
}

impl Entry {
    pub(super) fn nonzeros(&self) -> usize {
        self.factored.view().nonzeros()
    }

    /// Compares with a matrix that covers the pattern of this entry.
    pub(super) fn has_values_of(&self, matrix: &StoredMatrix) -> bool {
        self.factored.view().values() == matrix.view().values()
    }

    pub(super) fn cholesky_order(&self) -> Option<&EliminationOrder> {
        self.factored.analysis()?.cholesky_order()
    }

    /// Returns this entry for an equal `matrix`, whose caller may have its values in another order.
    pub(super) fn in_layout_of(&self, matrix: StoredMatrix) -> Self {
        if matrix.layout().shares_order_with(self.factored.matrix().layout()) {
            self.clone()
        } else {
            Self { factored: Arc::new(self.factored.duplicate_for(matrix)), ..self.clone() }
        }
    }

    /// Returns whether a matrix with fewer entries should reuse this analysis. The order of a Cholesky factor is
    /// part of its results, so it must follow from the pattern alone.
    pub(super) fn may_pad(&self) -> bool {
        self.factored.analysis().is_some_and(|factor| !factor.is_cholesky())
            && self.padding_work <= ordering_work(self.factored.view().into())
    }

    /// Returns the charge for padding once the successor `matrix` is factorized.
    pub(super) fn padding_work_after(&self, matrix: &StoredMatrix) -> f64 {
        let fraction = matrix.layout().padded_fraction();
        let Some(factor) = self.factored.analysis().filter(|_| fraction > 0.0) else { return 0.0 };
        let work = factor.next_work(self.factored.view().into()).nonzeros as f64;
        self.padding_work + PADDING_CHARGE * fraction * work
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        let null_vector = if let State::Singular(z) = &self.state { size_of_val(&**z) } else { 0 };
        self.factored.memory_bytes() + null_vector as u64
    }

    /// Returns the cost of the factor, or its prediction.
    pub(super) fn cost(&self) -> FactorCost {
        let size = self.factored.view().into();
        match self.state {
            State::Iterated { factor, .. } => factor,
            State::Factorized | State::Singular(_) | State::Rejected => {
                let cost = self.factored.analysis().and_then(|factor| factor.cost(size));
                cost.unwrap_or(FactorCost::least(size))
            }
        }
    }

    pub(super) fn into_factorization<T>(self, reuse: Reuse) -> Cached<Factorization<T>> {
        let is_nearly_singular = self.factored.is_nearly_singular();
        Cached { value: Factorization::wrap(self.factored), reuse, is_nearly_singular }
    }

    /// Returns this entry with its `reuse`, or the error of its factorization.
    pub(super) fn result(self, reuse: Reuse) -> Result<(Entry, Reuse), Error> {
        self.factored.factors()?;
        Ok((self, reuse))
    }
}
