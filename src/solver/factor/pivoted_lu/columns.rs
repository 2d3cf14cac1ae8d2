//! The columns of `A` in the order of their elimination, and the fill that this order allows.

use faer::dyn_stack::{MemBuffer, MemStack, StackReq};
use faer::perm::PermRef;
use faer::sparse::linalg::{colamd, qr};

use crate::factor::ordering::{Graph, inverse};
use crate::factor::{FactorError, pattern};
use crate::sparse::pattern::Adjacency;

/// Rows with at most this many entries are never dense. Their fill is at most half a megabyte.
const MIN_DENSE_ROW_LEN: usize = 256;

/// The predicted entries of `L` and of `U`, and the operations of a real factorization.
pub(super) struct Prediction {
    pub entries: [f64; 2],
    pub flops: f64,
}

#[derive(Debug)]
pub(super) struct Columns {
    /// The column of each step, and the row that is its pivot unless that is too small.
    order: Vec<u32>,
    preferred_rows: Vec<u32>,
    /// The rows of each step's column, and the index in CSR form of each of these entries.
    rows: Graph,
    entries: Vec<u32>,
    /// The pattern in CSR form.
    pattern: Graph,
}

impl Columns {
    /// Orders the columns by COLAMD, and prefers the diagonal. The prediction is an upper bound, unless
    /// a dense row becomes a pivot early.
    pub fn order(lists: Adjacency) -> Result<(Self, Prediction), FactorError> {
        let n = lists.count();
        let dense = dense_rows(lists);
        let sparse = Graph::from_lists(n, |row, list| {
            if dense.binary_search(&row).is_err() {
                list.extend(lists.cols(row));
            }
        });
        let transposed = Graph::transposed(sparse.lists());
        let mut order = vec![0; n];
        let mut steps = vec![0; n];
        let mut memory = MemBuffer::new(colamd::order_scratch::<u32>(n, n, sparse.neighbors.len()));
        let stack = MemStack::new(&mut memory);
        let by_cols = pattern(transposed.lists());
        colamd::order(&mut order, &mut steps, by_cols, colamd::Control::default(), stack)
            .map_err(|_| FactorError::TOO_LARGE)?;
        let permutation = PermRef::new_checked(&order, &steps, n);
        let mut prediction = fill_bound(sparse.lists(), transposed.lists(), permutation);
        prediction.entries[0] += (dense.len() * n) as f64;
        prediction.flops += 2.0 * dense.len() as f64 * prediction.entries.iter().sum::<f64>();
        Ok((Self::new(lists, order.clone(), order), prediction))
    }

    /// Takes the column and the preferred pivot row of each step.
    pub fn new(lists: Adjacency, order: Vec<u32>, preferred_rows: Vec<u32>) -> Self {
        let n = lists.count();
        let steps = inverse(&order);
        let keys = Vec::from_iter(lists.indices.iter().map(|&col| steps[col as usize]));
        Self {
            order,
            preferred_rows,
            rows: Graph::from_edges(n, &keys, lists.entry_rows()),
            entries: Graph::from_edges(n, &keys, 0..keys.len() as u32).neighbors,
            pattern: Graph::from_pattern(lists),
        }
    }

    pub fn count(&self) -> usize {
        self.order.len()
    }

    /// Returns the column that is eliminated at `step`.
    #[inline(always)]
    pub fn col(&self, step: usize) -> usize {
        self.order[step] as usize
    }

    pub fn preferred_row(&self, step: usize) -> u32 {
        self.preferred_rows[step]
    }

    /// Iterates over the rows of the column of `step`, each with its entry of `values`.
    #[inline(always)]
    pub fn entries<T: Copy>(&self, step: usize, values: &[T]) -> impl Iterator<Item = (usize, T)> {
        let range = self.rows.lists().range(step);
        let pairs = self.rows.neighbors[range.clone()].iter().zip(&self.entries[range]);
        pairs.map(|(&row, &entry)| (row as usize, values[entry as usize]))
    }

    pub fn is_pattern_of(&self, lists: Adjacency) -> bool {
        self.pattern.is_pattern_of(lists)
    }

    pub fn memory_bytes(&self) -> u64 {
        (16 * self.count() + 12 * self.entries.len()) as u64
    }
}

/// Returns the rows that are long enough to dominate the fill bound, by a criterion like UMFPACK's.
/// Returns no rows if there are so many that their columns would fill in anyway.
fn dense_rows(lists: Adjacency) -> Vec<usize> {
    let max_len = MIN_DENSE_ROW_LEN.max((10 * lists.count()).isqrt());
    let dense = Vec::from_iter((0..lists.count()).filter(|&row| lists.cols(row).len() > max_len));
    if 8 * dense.len() > max_len { vec![] } else { dense }
}

/// Bounds the entries and the operations of the factor for any pivots. The pattern of `U` is
/// contained in that of the Cholesky factor of `AᵀA` (George and Ng 1985).
fn fill_bound(rows: Adjacency, columns: Adjacency, order: PermRef<'_, u32>) -> Prediction {
    let n = rows.count();
    let mut memory = MemBuffer::new(StackReq::any_of(&[
        qr::col_etree_scratch::<u32>(n, n),
        qr::postorder_scratch::<u32>(n),
        qr::column_counts_aat_scratch::<u32>(n, n),
    ]));
    let stack = MemStack::new(&mut memory);
    let mut tree = vec![0_u32; n];
    let mut postorder = vec![0_u32; n];
    let mut upper = vec![0_u32; n];
    let mut first_cols = vec![0_u32; n];
    let tree = qr::col_etree(pattern(columns), Some(order), &mut tree, stack);
    qr::postorder(&mut postorder, tree, stack);
    let rows = pattern(rows);
    qr::column_counts_ata(&mut upper, &mut first_cols, rows, Some(order), tree, &postorder, stack);
    let mut lower = vec![0_u32; n];
    for &col in first_cols.iter().filter(|&&col| (col as usize) < n) {
        lower[col as usize] += 1;
    }
    for (col, &parent) in tree.into_inner().iter().enumerate() {
        if let Ok(parent) = usize::try_from(parent) {
            lower[parent] = lower[parent].saturating_add(lower[col].saturating_sub(1));
        }
    }
    let mut entries = [0.0; 2];
    let mut flops = 0.0;
    for (upper, lower) in upper.into_iter().map(f64::from).zip(lower.into_iter().map(f64::from)) {
        entries[0] += lower;
        entries[1] += upper;
        flops += lower + 2.0 * upper * lower;
    }
    Prediction { entries, flops }
}
