//! The choice of the pivots, the ordering and the kernel for a matrix.

use std::sync::Arc;

use super::{
    Kernel, Multifrontal, Regularization, Simplicial, StaticLu, is_symmetric, with_kernel,
};
use crate::direct::fill::{FillEstimate, Weights};
use crate::direct::ordering::{
    Graph, Layout, Ordering, Pairing, Pattern, Supernode, inverse, match_rows,
};
use crate::direct::{EliminationOrder, FactorError, FactorOptions, Level};
use crate::sparse::csr::Rows;
use crate::sparse::pattern::Adjacency;
use crate::sparse::view::{Field, MatrixView};
use crate::types::cancel::CancelToken;

/// Zeros on the diagonal are expected to be filled if at least this many quarters of the entries in
/// their rows have a mirror image.
const MIN_PAIRED_QUARTERS: usize = 3;

/// The mean number of entries in the constraints of a mesh is at least this. The voltage sources of a
/// circuit have one or two, and its factor is cheapest after a matching.
const MIN_CONSTRAINT_ENTRIES: usize = 3;

/// An ordering needs up to 2.5 signed 32-bit indices for each entry of `A`.
const MAX_ORDERED_ENTRIES: usize = u32::MAX as usize / 5;

/// The memory beside that of the kernel, in bytes per value of `A` or per `f64` value of a vector.
const COUPLING_BYTES_PER_VALUE: u64 = 24;
const REGULARIZATION_BYTES_PER_UNKNOWN: u64 = 16;
const PLACES_BYTES_PER_UNKNOWN: u64 = 28;
/// The test of the factor takes a few vectors.
const TEST_BYTES_PER_UNKNOWN: u64 = 48;

/// The analysis of a matrix, before anything of the size of its factor is allocated.
pub(crate) struct Plan {
    ordering: Ordering,
    /// The entries of one triangular factor, and the operations of a symmetric factorization.
    entries: f64,
    flops: f64,
    /// The row that is matched to each column.
    matching: Option<Vec<u32>>,
    field: Field,
    is_symmetric: bool,
    is_definite: bool,
    /// Whether zero pivots are replaced, because the matrix is a saddle point matrix.
    is_regularized: bool,
    /// The number of `f64` values in a vector, and in the matrix.
    order: u64,
    nonzeros: u64,
}

impl Plan {
    /// Analyzes `matrix`, with a weighted matching at [`Level::Matched`] or if the diagonal is of no
    /// use. Returns `None` if no matching is found.
    ///
    /// # Errors
    /// Fails if the graph shows that a factor would exceed the limits of `options`.
    pub(crate) fn new(
        matrix: MatrixView,
        level: Level,
        options: FactorOptions,
        cancel: &CancelToken,
    ) -> Result<Option<Self>, FactorError> {
        check_entry_count(matrix)?;
        let is_complex = matrix.field() == Field::Complex;
        let is_known_symmetric = options.is_symmetric && !is_complex;
        let is_symmetric = is_known_symmetric || is_symmetric(matrix, &mut vec![]);

        // The pivots of a complex matrix are chosen by the magnitudes of its entries.
        let magnitudes: Vec<f64>;
        let rows = match matrix.real_rows() {
            Some(rows) => rows,
            None => {
                magnitudes = (0..matrix.nonzeros()).map(|entry| matrix.magnitude(entry)).collect();
                Rows::new(matrix.pattern(), &magnitudes)
            }
        };
        let order_graph = |graph: Adjacency, pairing: Pairing, is_symmetric: bool| {
            let check_size =
                |graph: Adjacency| options.check_front(graph, matrix.into(), is_symmetric);
            let sides = if is_symmetric { 1.0 } else { 2.0 };
            let relative_cost = sides * matrix.field().parts().pow(2) as f64;
            Ordering::new(graph, pairing, relative_cost, options, check_size)
        };

        if level == Level::Diagonal {
            let is_zero = |row: &usize| rows.diagonal(*row).unwrap_or(0.0) == 0.0;
            let zeros = Vec::from_iter((0..rows.count()).filter(is_zero));
            let may_fill_zeros = is_symmetric || !lacks_diagonal(rows, &zeros);
            let has_pivots = may_fill_zeros && !meets_zero_pivot(rows, &zeros, is_symmetric);
            let is_saddle_point = may_fill_zeros
                && !is_complex
                && (is_symmetric || has_long_rows(rows, &zeros))
                && Regularization::is_possible(rows, &zeros);

            if has_pivots || is_saddle_point {
                let pairing =
                    if is_symmetric || is_complex { Pairing::Forbidden } else { Pairing::Allowed };
                let ordering = order_graph(rows.lists(), pairing, is_symmetric)?;
                // A very sparse factor stays so after a matching, and then needs no refinement.
                let is_regularized = is_saddle_point && ordering.layout() == Layout::Multifrontal;
                if has_pivots || is_regularized {
                    let plan = Self::with_ordering(matrix, ordering);
                    return Ok(Some(Self { is_symmetric, is_regularized, ..plan }));
                }
            }
        }

        let Some(matching) = match_rows(rows, cancel) else {
            return if cancel.is_cancelled() { Err(FactorError::Cancelled) } else { Ok(None) };
        };
        let is_symmetric = false;
        let ordering =
            order_graph(permute(rows, &matching).lists(), Pairing::Forbidden, is_symmetric)?;
        Ok(Some(Self { matching: Some(matching), ..Self::with_ordering(matrix, ordering) }))
    }

    /// Analyzes a real symmetric `matrix` for a factor whose pivots are its diagonal, and must be
    /// positive.
    ///
    /// # Errors
    /// Fails like [`new`](Self::new).
    pub(crate) fn definite(
        matrix: MatrixView,
        order: &EliminationOrder,
        options: FactorOptions,
    ) -> Result<Self, FactorError> {
        check_entry_count(matrix)?;
        let is_symmetric = true;
        let check_size = |graph: Adjacency| options.check_front(graph, matrix.into(), is_symmetric);
        let ordering = match order.permutation(matrix.order()) {
            Some(permutation) => Ordering::following(matrix.lists(), &permutation),
            None => Ordering::new(matrix.lists(), Pairing::Forbidden, 1.0, options, check_size)?,
        };
        Ok(Self { is_symmetric, is_definite: true, ..Self::with_ordering(matrix, ordering) })
    }

    fn with_ordering(matrix: MatrixView, ordering: Ordering) -> Self {
        let (entries, flops) = Supernode::totals(ordering.supernodes().iter().copied());
        Self {
            ordering,
            entries,
            flops,
            matching: None,
            field: matrix.field(),
            is_symmetric: false,
            is_definite: false,
            is_regularized: false,
            order: matrix.real_order() as u64,
            nonzeros: matrix.values().len() as u64,
        }
    }

    pub(crate) fn level(&self) -> Level {
        if self.matching.is_some() { Level::Matched } else { Level::Diagonal }
    }

    pub(crate) fn has_nearly_symmetric_pattern(&self) -> bool {
        self.ordering.is_nearly_symmetric
    }

    /// Returns the cost of the factorization. Its bytes are only those of the values.
    pub(crate) fn fill(&self) -> FillEstimate {
        let Self { entries, flops, .. } = *self;
        // A 2 × 2 block has 4 values and 8 multiplications in a product. A complex number has 2 and
        // 4.
        let (entries, flops) = match (self.ordering.layout(), self.field == Field::Complex) {
            (Layout::Pairs, _) | (Layout::Simplicial, true) => (4.0 * entries, 8.0 * flops),
            (Layout::Multifrontal, true) => (2.0 * entries, 4.0 * flops),
            (Layout::Simplicial | Layout::Multifrontal, false) => (entries, flops),
        };
        let sides = if self.is_symmetric { 1.0 } else { 2.0 };
        let flops = sides * flops;
        let bytes = (8.0 * sides * entries) as u64;
        let weights = match self.ordering.layout() {
            Layout::Simplicial | Layout::Pairs => Weights::SIMPLICIAL,
            Layout::Multifrontal => Weights::MULTIFRONTAL,
        };
        FillEstimate {
            entries,
            flops,
            weights,
            symbolic_bytes: 0,
            factor_bytes: bytes,
            peak_bytes: bytes,
        }
    }

    /// Computes the pattern of the factor, and its whole cost.
    ///
    /// # Errors
    /// Fails if the pattern is too large for 32-bit indices.
    pub(crate) fn build(self) -> Result<(StaticLu, FillEstimate), FactorError> {
        self.check_index_range()?;
        let pattern = Arc::new(self.ordering.to_pattern());
        let (kernel, places) = self.new_kernel(Arc::clone(&pattern));
        let fill = self.full_cost(&pattern, &kernel, places.as_ref());

        let factor = StaticLu {
            mean_path_entries: pattern.mean_path_entries(),
            pattern,
            kernel,
            matching: self.matching.unwrap_or_default(),
            places,
            couplings: Default::default(),
            placement: None,
            regularization: self.is_regularized.then(Regularization::default),
            floors: vec![],
            field: self.field,
            is_definite: self.is_definite,
            is_perturbed: false,
            update_error: 0.0,
        };
        Ok((factor, fill))
    }

    /// Fails unless 32 bits can index the pattern, and the values of a simplicial kernel.
    fn check_index_range(&self) -> Result<(), FactorError> {
        // A list is padded with at most three nodes.
        let list_len = |shape: &Supernode| u64::from(shape.width + shape.below) + 3;
        let index_count: u64 = self.ordering.supernodes().iter().map(list_len).sum();
        // The simplicial kernel indexes values, of which two 2 × 2 blocks have eight.
        let slots_per_index: u64 =
            if self.ordering.layout() == Layout::Multifrontal { 1 } else { 8 };
        u32::try_from(slots_per_index * index_count).map_err(|_| FactorError::TOO_LARGE)?;
        Ok(())
    }

    /// Returns a kernel without values, and the place in it of each row and each column of `A`,
    /// unless they are the same.
    fn new_kernel(&self, pattern: Arc<Pattern>) -> (Kernel, Option<[Vec<u32>; 2]>) {
        let parts = self.field.parts() as u32;
        let mut places: Option<[Vec<u32>; 2]> = self.matching.as_ref().map(|matching| {
            let rows = inverse(matching).into_iter().flat_map(|col| parts * col..parts * (col + 1));
            [rows.collect(), (0..self.order as u32).collect()]
        });

        // The kernel of 2 × 2 blocks always stores both sides.
        let is_symmetric = self.is_symmetric;
        let kernel = match (self.ordering.layout(), self.field) {
            (Layout::Pairs, _) => {
                let (pairs, padded) = self.ordering.pair_places();
                places = Some([pairs.clone(), pairs]);
                Kernel::Pairs(Simplicial::new(pattern, padded, false))
            }
            (Layout::Simplicial, Field::Complex) => {
                Kernel::Pairs(Simplicial::new(pattern, vec![], false))
            }
            (Layout::Simplicial, Field::Real) => {
                Kernel::Scalars(Simplicial::new(pattern, vec![], is_symmetric))
            }
            (Layout::Multifrontal, Field::Complex) => {
                Kernel::Complex(Multifrontal::new(pattern, is_symmetric))
            }
            (Layout::Multifrontal, Field::Real) => {
                Kernel::Real(Multifrontal::new(pattern, is_symmetric))
            }
        };
        (kernel, places)
    }

    /// Returns the [`fill`](Self::fill) with all memory of the factor and of its computation.
    fn full_cost(
        &self,
        pattern: &Pattern,
        kernel: &Kernel,
        places: Option<&[Vec<u32>; 2]>,
    ) -> FillEstimate {
        let kernel_bytes = with_kernel!(kernel, kernel => kernel.predict_bytes(self.nonzeros));
        // The placement has a copy of the pattern of `A`.
        let placement_bytes = 4 * (self.nonzeros + self.order);
        let mut factor_bytes = kernel_bytes.factor + placement_bytes;
        if pattern.stage_ends().len() > 1 {
            factor_bytes += COUPLING_BYTES_PER_VALUE * self.field.parts() as u64 * self.nonzeros;
        }
        if self.is_regularized {
            factor_bytes += REGULARIZATION_BYTES_PER_UNKNOWN * self.order;
        }

        let mut symbolic_bytes = pattern.memory_bytes();
        if places.is_some() {
            symbolic_bytes += PLACES_BYTES_PER_UNKNOWN * self.order;
        }

        let workspace_bytes = kernel_bytes.workspace.max(TEST_BYTES_PER_UNKNOWN * self.order);
        let peak_bytes = symbolic_bytes + factor_bytes + workspace_bytes;
        FillEstimate { symbolic_bytes, factor_bytes, peak_bytes, ..self.fill() }
    }
}

fn check_entry_count(matrix: MatrixView) -> Result<(), FactorError> {
    if matrix.values().len() <= MAX_ORDERED_ENTRIES { Ok(()) } else { Err(FactorError::TOO_LARGE) }
}

/// Returns the pattern with the matched entries on the diagonal.
fn permute(rows: Rows, matching: &[u32]) -> Graph {
    Graph::from_lists(rows.count(), |col, list| list.extend(rows.cols(matching[col] as usize)))
}

/// Returns whether the `zeros` on the diagonal are unlikely to be filled before they become pivots. That
/// takes pairs of entries `(i, j)` and `(j, i)`, as in a saddle point problem.
fn lacks_diagonal(rows: Rows, zeros: &[usize]) -> bool {
    let mut paired = 0;
    let mut all = 0;
    for &row in zeros {
        let is_paired = |col: &&u32| rows.value_at(**col as usize, row as u32) != 0.0;
        let count = rows.cols(row).iter().filter(is_paired).count();
        if count == 0 {
            return true;
        }
        paired += count;
        all += rows.cols(row).len();
    }
    4 * paired < MIN_PAIRED_QUARTERS * all
}

fn has_long_rows(rows: Rows, zeros: &[usize]) -> bool {
    let entries: usize = zeros.iter().map(|&row| rows.cols(row).len()).sum();
    entries >= MIN_CONSTRAINT_ENTRIES * zeros.len()
}

/// Returns whether minimum degree will probably choose one of the `zeros` on the diagonal before any of its
/// neighbors has filled it, because it has a lower degree than they do. A symmetric matrix gets the
/// benefit of a tie, because a matching would double the cost of its factor.
fn meets_zero_pivot(rows: Rows, zeros: &[usize], is_symmetric: bool) -> bool {
    let degree = |row: usize| rows.cols(row).len() - usize::from(rows.diagonal(row).is_some());
    zeros.iter().any(|&row| {
        let least = degree(row) + usize::from(is_symmetric);
        let mut neighbors = rows.cols(row).iter().map(|&col| col as usize);
        neighbors.all(|col| col == row || degree(col) >= least)
    })
}
