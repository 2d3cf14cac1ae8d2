//! Symbolic analysis for an updatable factor: an ordering that keeps elimination tree paths short,
//! and a cost forecast that needs no numeric work.

use faer::dyn_stack::{MemBuffer, MemStack};
use faer::sparse::SymbolicSparseColMatRef;
use faer::sparse::linalg::amd;

use super::elimination_tree;
use super::error::FactorizationError;
use super::graph::Graph;
use super::symbolic::{self, Supernode, SymbolicFactor};
use crate::direct::separator;
use crate::sparse::system::Rows;

/// The most memory and floating-point operations that an updatable factorization may need. A
/// [`FactorUpdatePlan`] that is predicted to exceed either is rejected.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct FactorUpdateLimits {
    /// Maximum total size of the factor, its structure and its vectors, including during a
    /// refactorization.
    pub max_memory_bytes: u64,
    /// Maximum number of floating-point operations per factorization.
    pub max_flops: f64,
}

/// The predicted cost of an updatable factor `L D Mᵀ`.
///
/// Entry counts refer to the subdiagonal entries of `L`, including explicit zeros. `M` has the same
/// number.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct FactorUpdateForecast {
    pub order: usize,
    pub entries: u64,
    /// Floating-point operations per factorization.
    pub flops: f64,
    /// Steady-state memory of the factor, its structure and its vectors.
    pub memory_bytes: u64,
    /// Memory in use during a refactorization.
    pub peak_bytes: u64,
    /// Number of factor entries that an update or a read touches, averaged over all rows.
    pub mean_path_entries: f64,
    pub max_path_entries: u64,
    /// Number of columns on the longest elimination tree path.
    pub max_path_columns: usize,
}

impl FactorUpdateLimits {
    /// Above this many operations per entry of `A`, a factor has large dense blocks, for which the
    /// kernels of the direct solver are faster.
    pub const SPARSE_FLOPS_PER_ENTRY: f64 = 2_000.0;
}

/// An ordering and its symbolic factor, the input to
/// [`UpdatableFactor::factorize`](super::UpdatableFactor::factorize).
#[derive(Debug)]
pub struct FactorUpdatePlan {
    pub(super) structure: SymbolicFactor,
    forecast: FactorUpdateForecast,
}

impl FactorUpdatePlan {
    /// Orders `A + Aᵀ` with faer's approximate minimum degree (Amestoy, Davis and Duff 1996) and
    /// predicts the cost.
    ///
    /// The prediction takes O(nnz) after the ordering. The symbolic factor is built only if the
    /// cost is within `limits`.
    ///
    /// # Errors
    /// Returns [`FactorizationError::OutOfMemoryBudget`],
    /// [`OutOfWorkBudget`](FactorizationError::OutOfWorkBudget) or
    /// [`TooManyEntries`](FactorizationError::TooManyEntries), always before any large allocation.
    pub fn new(rows: Rows, limits: FactorUpdateLimits) -> Result<Self, FactorizationError> {
        let n = rows.count();
        let stored = rows.indices.len() as u64;
        if stored > u64::from(u32::MAX / 2) {
            return Err(FactorizationError::TooManyEntries { entries: stored });
        }
        let check_memory = |needed_bytes| match needed_bytes > limits.max_memory_bytes {
            true => Err(FactorizationError::OutOfMemoryBudget {
                needed_bytes,
                limit_bytes: limits.max_memory_bytes,
            }),
            false => Ok(()),
        };
        check_memory(dense_front_bytes(rows, limits.max_memory_bytes))?;
        let graph = Graph::from_rows(rows);
        let (order, position) = elimination_order(&graph)?;
        let graph = graph.permuted(&order, &position);
        let parents = elimination_tree::parents(&graph);
        let counts = elimination_tree::column_counts(&graph, &parents);
        let supernodes = symbolic::supernodes(&parents, &counts);
        let forecast = forecast(n, &parents, &supernodes);
        if forecast.entries > u64::from(u32::MAX) {
            return Err(FactorizationError::TooManyEntries { entries: forecast.entries });
        }
        check_memory(forecast.peak_bytes)?;
        if forecast.flops > limits.max_flops {
            let (flops, limit) = (forecast.flops, limits.max_flops);
            return Err(FactorizationError::OutOfWorkBudget { flops, limit });
        }
        let structure = SymbolicFactor::new(order, position, &graph, &supernodes);
        Ok(Self { structure, forecast })
    }

    pub fn forecast(&self) -> FactorUpdateForecast {
        self.forecast
    }

    /// Returns whether entry (`row`, `col`) is in the pattern of the factor. Takes time logarithmic
    /// in the column length.
    ///
    /// # Panics
    /// Panics if the entry is outside the matrix.
    pub fn is_in_pattern(&self, row: usize, col: usize) -> bool {
        let (row, col) = (self.structure.position[row], self.structure.position[col]);
        row == col || self.structure.slot(row.min(col), row.max(col)).is_some()
    }
}

/// Estimates the bytes of the largest dense block that any ordering would produce, or returns 0 for
/// a small matrix. On a graph without small separators, minimum degree would take minutes only to
/// predict an even larger size.
fn dense_front_bytes(rows: Rows, limit_bytes: u64) -> u64 {
    if rows.count() < separator::MIN_ORDER {
        return 0;
    }
    // For a dense block of order k, L and M together have k² values.
    let cutoff = (limit_bytes / 8).isqrt() as usize;
    (separator::estimate_front(rows, cutoff) as u64).pow(2) * 8
}

/// Computes a minimum degree ordering followed by a postorder, which keeps paths close together in
/// memory. Returns the permutation (the row at each position) and its inverse.
fn elimination_order(graph: &Graph) -> Result<(Vec<u32>, Vec<u32>), FactorizationError> {
    let n = graph.count();
    let mut order = vec![0; n];
    let mut position = vec![0; n];
    let edges = graph.neighbors.len() / 2;
    let mut memory = MemBuffer::new(amd::order_scratch::<u32>(n, edges));
    let pattern =
        SymbolicSparseColMatRef::new_checked(n, n, &graph.pointers, None, &graph.neighbors);
    let control = amd::Control::default();
    let stack = MemStack::new(&mut memory);
    amd::order(&mut order, &mut position, pattern, control, stack).map_err(|_| {
        FactorizationError::TooManyEntries { entries: graph.neighbors.len() as u64 }
    })?;
    let parents = elimination_tree::parents(&graph.permuted(&order, &position));
    let order: Vec<u32> = elimination_tree::postorder(&parents)
        .into_iter()
        .map(|node| order[node as usize])
        .collect();
    for (index, &row) in (0..).zip(&order) {
        position[row as usize] = index;
    }
    Ok((order, position))
}

fn forecast(n: usize, parents: &[u32], supernodes: &[Supernode]) -> FactorUpdateForecast {
    let mut path_entries = vec![0_u64; n];
    let mut path_columns = vec![0_u32; n];
    let (mut entries, mut flops, mut row_list_len) = (0, 0.0, 0);
    for supernode in supernodes.iter().rev() {
        entries += supernode.entries();
        row_list_len += supernode.row_list_len();
        let parent = parents[supernode.last as usize];
        let mut above = match parent {
            elimination_tree::NONE => (0, 0),
            parent => (path_entries[parent as usize], path_columns[parent as usize]),
        };
        for column in (supernode.first..=supernode.last).rev() {
            let len = u64::from(supernode.last - column + supernode.below);
            flops += 2.0 * (len * (len + 1)) as f64;
            above = (above.0 + len, above.1 + 1);
            path_entries[column as usize] = above.0;
            path_columns[column as usize] = above.1;
        }
    }
    let max_path_entries = path_entries.iter().copied().max().unwrap_or(0);
    let max_path_columns = path_columns.into_iter().max().unwrap_or(0) as usize;
    let value_bytes = 16 * entries;
    let resident_bytes = symbolic::memory_bytes(n, row_list_len)
        + value_bytes
        + vector_bytes(n, max_path_entries, max_path_columns);
    FactorUpdateForecast {
        order: n,
        entries,
        flops,
        memory_bytes: resident_bytes,
        peak_bytes: resident_bytes + value_bytes + super::numeric::scratch_bytes(n),
        mean_path_entries: path_entries.iter().sum::<u64>() as f64 / n.max(1) as f64,
        max_path_entries,
        max_path_columns,
    }
}

/// Returns the size of the pivots, work vectors and undo log of an updatable factor.
pub(super) fn vector_bytes(n: usize, max_path_entries: u64, max_path_columns: usize) -> u64 {
    (6 * 8 + 4) * n as u64 + 16 * max_path_entries + 36 * max_path_columns as u64
}
