//! The choice of the pivots, the ordering and the kernel for a matrix.

use std::sync::Arc;

use super::{ComplexMatrix, Kernel, Multifrontal, Network, StaticLu, with_kernel};
use crate::analysis;
use crate::factor::elimination::{Elimination, eliminate};
use crate::factor::fill::FillEstimate;
use crate::factor::ordering::{Graph, Layout, Ordering, Pairing, Supernode, inverse, match_rows};
use crate::factor::{FactorError, FactorOptions, Level};
use crate::sparse::system::Rows;
use crate::types::cancel::CancelToken;

/// The analysis of a matrix, before anything of the size of its factor is allocated.
pub(crate) struct Plan {
    ordering: Ordering,
    /// The row that is matched to each column. Both count complex entries if `is_complex`.
    matching: Option<Vec<u32>>,
    is_complex: bool,
    is_symmetric: bool,
    order: u64,
    nonzeros: u64,
}

impl Plan {
    /// Analyzes `rows`, with a weighted matching at [`Level::Matched`] or if the diagonal is of no
    /// use. Returns `None` if no matching is found.
    ///
    /// # Errors
    /// Fails if the graph shows that a factor would exceed the limits of `options`.
    pub fn new(
        rows: Rows,
        level: Level,
        options: FactorOptions,
        cancel: &CancelToken,
    ) -> Result<Option<Self>, FactorError> {
        let (order, nonzeros) = (rows.count() as u64, rows.values.len() as u64);
        if nonzeros > u64::from(u32::MAX / 2) {
            return Err(FactorError::TOO_LARGE);
        }
        let complex =
            (!options.expects_updates).then(|| ComplexMatrix::from_real_form(rows)).flatten();
        let (is_complex, values) =
            (complex.is_some(), complex.as_ref().map(ComplexMatrix::magnitudes));
        let (rows, is_symmetric) = match complex.as_ref().zip(values.as_deref()) {
            Some((it, values)) => (Rows { values, ..it.pattern.rows() }, it.is_symmetric()),
            None => (rows, options.is_symmetric || analysis::is_symmetric(rows)),
        };
        let needs_matching = level == Level::Matched || !is_symmetric && lacks_diagonal(rows);
        let matching = needs_matching.then(|| match_rows(rows, cancel)).flatten();
        if needs_matching && matching.is_none() {
            return if cancel.is_cancelled() { Err(FactorError::Cancelled) } else { Ok(None) };
        }
        let permuted = matching.as_ref().map(|matching| permute(rows, matching));
        let pairing = if is_symmetric || is_complex || needs_matching {
            Pairing::Forbidden
        } else {
            Pairing::Allowed
        };
        let is_symmetric = is_symmetric && !needs_matching;
        let check_size = |graph: Rows| options.check_front(graph, rows.count(), is_symmetric);
        let ordering = Ordering::new(
            permuted.as_ref().map_or(rows, Graph::rows),
            pairing,
            options,
            check_size,
        )?;
        Ok(Some(Self { ordering, matching, is_complex, is_symmetric, order, nonzeros }))
    }

    /// Takes the pivots and their order from partial pivoting. Returns `None` unless that gives a very
    /// sparse factor.
    pub fn replayed(rows: Rows, cancel: &CancelToken) -> Option<Self> {
        let (order, nonzeros) = (rows.count() as u64, rows.values.len() as u64);
        let options = FactorOptions { max_memory_bytes: 128 * nonzeros, ..Default::default() };
        let Elimination { order: steps, pivot_cols, .. } =
            eliminate(rows, |entry| rows.values[entry].into(), options, cancel).ok()?;
        let matching = inverse(&pivot_cols);
        let nodes = Vec::from_iter(steps.iter().map(|&row| pivot_cols[row as usize]));
        let ordering = Ordering::prescribed(permute(rows, &matching).rows(), &nodes)?;
        let (matching, is_complex, is_symmetric) = (Some(matching), false, false);
        Some(Self { ordering, matching, is_complex, is_symmetric, order, nonzeros })
    }

    pub fn level(&self) -> Level {
        if self.matching.is_some() { Level::Matched } else { Level::Diagonal }
    }

    pub fn has_nearly_symmetric_pattern(&self) -> bool {
        self.ordering.is_nearly_symmetric
    }

    /// Returns the cost of the factorization. Its bytes are only those of the values.
    pub fn fill(&self) -> FillEstimate {
        let (entries, flops) = Supernode::totals(self.ordering.supernodes.iter().copied());
        let (entries, flops) = match (self.ordering.layout, self.is_complex) {
            (Layout::Pairs, _) | (Layout::Network, true) => (4.0 * entries, 8.0 * flops),
            (Layout::Multifrontal, true) => (2.0 * entries, 4.0 * flops),
            (Layout::Network | Layout::Multifrontal, false) => (entries, flops),
        };
        let sides = if self.is_symmetric { 1.0 } else { 2.0 };
        let (flops, bytes) = (sides * flops, (8.0 * sides * entries) as u64);
        FillEstimate { entries, flops, symbolic_bytes: 0, factor_bytes: bytes, peak_bytes: bytes }
    }

    /// Computes the pattern of the factor, and its whole cost.
    ///
    /// # Errors
    /// Fails if the pattern is too large for 32-bit indices.
    pub fn build(self) -> Result<(StaticLu, FillEstimate), FactorError> {
        let (is_complex, is_symmetric, fill) = (self.is_complex, self.is_symmetric, self.fill());
        let indices = self.ordering.supernodes.iter().map(|it| u64::from(it.width + it.below) + 3);
        u32::try_from(8 * indices.sum::<u64>()).map_err(|_| FactorError::TOO_LARGE)?;
        let (pattern, parts) = (Arc::new(self.ordering.to_pattern()), 1 + u32::from(is_complex));
        let mut places = self.matching.as_ref().map(|matching| {
            let rows = inverse(matching).into_iter().flat_map(|col| parts * col..parts * (col + 1));
            [rows.collect(), (0..self.order as u32).collect()]
        });
        let shared = pattern.clone();
        let kernel = match (self.ordering.layout, is_complex) {
            (Layout::Pairs, _) => {
                let (pairs, padded) = self.ordering.pair_places();
                places = Some([pairs.clone(), pairs]);
                Kernel::Pairs(Network::new(shared, padded, false))
            }
            (Layout::Network, true) => Kernel::Pairs(Network::new(shared, vec![], false)),
            (Layout::Network, false) => Kernel::Scalars(Network::new(shared, vec![], is_symmetric)),
            (Layout::Multifrontal, true) => {
                Kernel::Complex(Multifrontal::new(shared, is_symmetric))
            }
            (Layout::Multifrontal, false) => Kernel::Real(Multifrontal::new(shared, is_symmetric)),
        };
        let (values, workspace) = with_kernel!(&kernel, it => it.predict_bytes(self.nonzeros));
        let factor_bytes = values
            + 4 * (self.nonzeros + self.order)
            + if pattern.stage_ends.len() > 1 { 20 * self.nonzeros } else { 0 };
        let symbolic_bytes =
            pattern.memory_bytes() + if places.is_some() { 12 * self.order } else { 0 };
        // The test of the factor takes a few vectors.
        let peak_bytes = symbolic_bytes + factor_bytes + workspace.max(48 * self.order);
        let factor = StaticLu {
            mean_path_entries: pattern.mean_path_entries(),
            pattern,
            kernel,
            matching: self.matching.unwrap_or_default(),
            places,
            couplings: Default::default(),
            placed: None,
            is_complex,
            is_perturbed: false,
            update_error: 0.0,
        };
        Ok((factor, FillEstimate { symbolic_bytes, factor_bytes, peak_bytes, ..fill }))
    }
}

/// Returns the pattern with the matched entries on the diagonal.
fn permute(rows: Rows, matching: &[u32]) -> Graph {
    Graph::from_lists(rows.count(), |col, list| list.extend(rows.cols(matching[col] as usize)))
}

/// Returns whether zeros on the diagonal are unlikely to be filled before they become pivots. That
/// takes pairs of entries `(i, j)` and `(j, i)`, as in a saddle point problem.
fn lacks_diagonal(rows: Rows) -> bool {
    let (mut paired, mut all) = (0, 0);
    for row in (0..rows.count()).filter(|&row| rows.diagonal(row).unwrap_or(0.0) == 0.0) {
        let is_paired = |col: &&u32| rows.value_at(**col as usize, row as u32) != 0.0;
        match rows.cols(row).iter().filter(is_paired).count() {
            0 => return true,
            count => (paired, all) = (paired + count, all + rows.cols(row).len()),
        }
    }
    4 * paired < 3 * all
}
