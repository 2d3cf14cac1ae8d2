//! The supernodal factorization `P A Pᵀ = L D Mᵀ`, without pivoting. `A` may be nonsymmetric or
//! indefinite.
//!
//! A sparse right-hand side or a changed entry of `A` touches only the columns on its path to a
//! root of the elimination tree.
//!
//! Source: Tinney, Brandwajn and Chan, *Sparse vector methods*, IEEE Trans. Power Apparatus and
//! Systems 104 (1985).

mod elimination_tree;
mod graph;
mod numeric;
mod ordering;
mod placement;
mod substitution;
mod symbolic;
mod update;

use std::sync::Arc;

use super::KernelError;
use crate::sparse::system::Rows;
use crate::types::cancel::CancelToken;

use numeric::NumericFactor;
pub(super) use ordering::{Ordering, Permutation};
use placement::Placement;
pub(crate) use substitution::subtract_scaled;
use symbolic::SymbolicFactor;
pub(crate) use update::EntryChange;

#[derive(Debug, Clone)]
pub(super) struct Supernodal {
    structure: Arc<SymbolicFactor>,
    placement: Placement,
    values: NumericFactor,
    /// The estimated relative error that updates have accumulated since the factorization.
    update_error: f64,
}

impl Supernodal {
    pub fn new(ordering: Ordering) -> Self {
        Self {
            values: NumericFactor { is_symmetric: ordering.is_symmetric, ..Default::default() },
            structure: Arc::new(ordering.into_structure()),
            placement: Placement::default(),
            update_error: 0.0,
        }
    }

    pub fn is_symmetric(&self) -> bool {
        self.values.is_symmetric
    }

    /// Computes the values in place.
    pub fn factorize(&mut self, rows: Rows, cancel: &CancelToken) -> Result<(), KernelError> {
        let places = self.placement.places(&self.structure, rows).ok_or(KernelError::Mismatch)?;
        self.update_error = 0.0;
        let result = self.values.compute(&self.structure, places, rows.values, cancel);
        if result.is_err() {
            self.values = NumericFactor { is_symmetric: self.is_symmetric(), ..Default::default() };
            self.placement = Placement::default();
        }
        result
    }

    pub fn negative_pivots(&self) -> usize {
        self.values.pivots.iter().filter(|pivot| **pivot < 0.0).count()
    }

    pub fn memory_bytes(&self) -> u64 {
        self.structure.memory_bytes() + self.placement.memory_bytes() + self.values.memory_bytes()
    }
}
