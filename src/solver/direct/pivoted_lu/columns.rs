//! The columns of `A` in the order of their elimination, and the fill that this order allows.

use faer::dyn_stack::{MemBuffer, MemStack, StackReq};
use faer::perm::PermRef;
use faer::sparse::linalg::{colamd, qr};

use super::stretching::{self, Positions};
use crate::direct::ordering::{Graph, inverse};
use crate::direct::{FactorError, pattern};
use crate::sparse::pattern::Adjacency;

/// The predicted entries of `L` and of `U`, and the operations of a real factorization.
pub(super) struct Prediction {
    pub lower_entries: f64,
    pub upper_entries: f64,
    pub flops: f64,
}

#[derive(Debug)]
pub(super) struct Columns {
    /// The column of each step, and the row that is its pivot unless that is too small.
    order: Vec<u32>,
    preferred_rows: Vec<u32>,
    /// The rows of each step's column, and the index in [`Positions`] of each of these entries.
    rows: Graph,
    entries: Vec<u32>,
    /// The row of `A` of which each row from stretching is a piece.
    origins: Vec<u32>,
    /// The pattern of `A` in CSR form.
    pattern: Graph,
}

impl Columns {
    /// Stretches dense rows, orders the columns by COLAMD, and prefers the diagonal. The prediction is an
    /// upper bound.
    pub(crate) fn order(lists: Adjacency) -> Result<(Self, Prediction), FactorError> {
        let dense = stretching::dense_rows(lists);
        let sparse = Graph::from_lists(lists.count(), |row, list| {
            if dense.binary_search(&row).is_err() {
                list.extend(lists.cols(row));
            }
        });
        let (mut order, mut prediction) = order_by_colamd(sparse.lists())?;
        let mut positions = Positions::new(lists);
        if !dense.is_empty() {
            positions.stretch(lists, &dense, &inverse(&order));
            u32::try_from(positions.rows.len()).map_err(|_| FactorError::TOO_LARGE)?;
            (order, prediction) = order_by_colamd(positions.to_graph().lists())?;
        }
        Ok((Self::new(lists, positions, order.clone(), order), prediction))
    }

    /// Takes the `positions` of the entries of `lists`, and the column and the preferred pivot row of
    /// each step.
    pub(crate) fn new(
        lists: Adjacency,
        positions: Positions,
        order: Vec<u32>,
        preferred_rows: Vec<u32>,
    ) -> Self {
        let steps = inverse(&order);
        let keys = Vec::from_iter(positions.cols.iter().map(|&col| steps[col as usize]));
        Self {
            order,
            preferred_rows,
            rows: Graph::from_edges(positions.order, &keys, positions.rows.into_iter()),
            entries: Graph::from_edges(positions.order, &keys, 0..keys.len() as u32).neighbors,
            origins: positions.origins,
            pattern: Graph::from_pattern(lists),
        }
    }

    /// Returns the order of the stretched matrix.
    pub(crate) fn count(&self) -> usize {
        self.order.len()
    }

    /// Returns the row of `A` of which each further row is a piece.
    pub(crate) fn origins(&self) -> &[u32] {
        &self.origins
    }

    /// Returns the column that is eliminated at each step.
    pub(crate) fn cols(&self) -> &[u32] {
        &self.order
    }

    pub(crate) fn preferred_row(&self, step: usize) -> u32 {
        self.preferred_rows[step]
    }

    /// Iterates over the rows of the column of `step`, each with its entry of `values`.
    #[inline(always)]
    pub(crate) fn entries<const P: usize>(
        &self,
        step: usize,
        values: &[[f64; P]],
    ) -> impl Iterator<Item = (usize, [f64; P])> {
        let range = self.rows.lists().range(step);
        let pairs = self.rows.neighbors[range.clone()].iter().zip(&self.entries[range]);
        pairs.map(|(&row, &entry)| (row as usize, stretching::value(values, entry as usize)))
    }

    pub(crate) fn is_pattern_of(&self, lists: Adjacency) -> bool {
        self.pattern.is_pattern_of(lists)
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        (16 * self.count() + 12 * self.entries.len() + 4 * self.origins.len()) as u64
    }
}

/// Returns an order of the columns of `rows` that is a postorder of their elimination tree.
fn order_by_colamd(rows: Adjacency) -> Result<(Vec<u32>, Prediction), FactorError> {
    let n = rows.count();
    let columns = Graph::transposed(rows);
    let sorted_rows = Graph::transposed(columns.lists());
    let mut order = vec![0; n];
    let mut steps = vec![0; n];
    let mut memory = MemBuffer::new(colamd::order_scratch::<u32>(n, n, rows.indices.len()));
    let stack = MemStack::new(&mut memory);
    colamd::order(&mut order, &mut steps, pattern(columns.lists()), Default::default(), stack)
        .map_err(|_| FactorError::TOO_LARGE)?;
    let permutation = PermRef::new_checked(&order, &steps, n);
    let (postorder, prediction) = fill_bound(sorted_rows.lists(), columns.lists(), permutation);
    Ok((postorder.into_iter().map(|step| order[step as usize]).collect(), prediction))
}

/// Bounds the entries and the operations of the factor for any pivots. The pattern of `U` is
/// contained in that of the Cholesky factor of `AᵀA` (George and Ng 1985). Also returns the steps in
/// postorder.
fn fill_bound(
    rows: Adjacency,
    columns: Adjacency,
    order: PermRef<'_, u32>,
) -> (Vec<u32>, Prediction) {
    let n = rows.count();
    let mut memory = MemBuffer::new(StackReq::any_of(&[
        qr::col_etree_scratch::<u32>(n, n),
        qr::postorder_scratch::<u32>(n),
        qr::column_counts_aat_scratch::<u32>(n, n),
    ]));
    let stack = MemStack::new(&mut memory);

    let mut tree = vec![0_u32; n];
    let mut postorder = vec![0_u32; n];
    let mut upper_counts = vec![0_u32; n];
    let mut first_cols = vec![0_u32; n];
    let tree = qr::col_etree(pattern(columns), Some(order), &mut tree, stack);
    qr::postorder(&mut postorder, tree, stack);
    let rows = pattern(rows);
    qr::column_counts_ata(
        &mut upper_counts,
        &mut first_cols,
        rows,
        Some(order),
        tree,
        &postorder,
        stack,
    );

    // A column of `L` can have each row that starts in it, and those that its children have not
    // taken as their pivots. The parent of a root is negative.
    let mut lower_counts = vec![0_u32; n];
    for &col in first_cols.iter().filter(|&&col| (col as usize) < n) {
        lower_counts[col as usize] += 1;
    }
    for (col, &parent) in tree.into_inner().iter().enumerate() {
        if let Ok(parent) = usize::try_from(parent) {
            lower_counts[parent] =
                lower_counts[parent].saturating_add(lower_counts[col].saturating_sub(1));
        }
    }

    let mut lower_entries = 0.0;
    let mut upper_entries = 0.0;
    let mut flops = 0.0;
    for (upper, lower) in
        upper_counts.into_iter().map(f64::from).zip(lower_counts.into_iter().map(f64::from))
    {
        lower_entries += lower;
        upper_entries += upper;
        flops += lower + 2.0 * upper * lower;
    }
    (postorder, Prediction { lower_entries, upper_entries, flops })
}
