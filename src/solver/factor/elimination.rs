//! Gaussian elimination that reports its pivots, which faer's LU does not.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use faer::dyn_stack::{MemBuffer, MemStack};
use faer::sparse::linalg::colamd;
use num_complex::Complex64;

use super::ordering::NONE;
use super::{FactorError, FactorOptions};
use crate::sparse::system::Rows;
use crate::types::cancel::CancelToken;

pub(super) struct Elimination {
    /// The row and the pivot of each step.
    pub order: Vec<u32>,
    pub pivots: Vec<Complex64>,
    /// The column of the pivot of each row.
    pub pivot_cols: Vec<u32>,
}

/// Eliminates row by row with partial pivoting, and stores only `U`.
pub(super) fn eliminate(
    rows: Rows,
    value: impl Fn(usize) -> Complex64,
    options: FactorOptions,
    cancel: &CancelToken,
) -> Result<Elimination, FactorError> {
    let (n, control) = (rows.count(), colamd::Control::default());
    let (mut order, mut pivot_cols) = (vec![0; n], vec![0; n]);
    let mut memory = MemBuffer::new(colamd::order_scratch::<u32>(n, n, rows.indices.len()));
    let stack = MemStack::new(&mut memory);
    colamd::order(&mut order, &mut pivot_cols, super::pattern(rows), control, stack)
        .map_err(|_| FactorError::TOO_LARGE)?;
    let weights = column_weights(rows, |entry| value(entry).l1_norm());
    // For each column: its value in the current row, the last row that had it, and its step.
    let mut cells = vec![(Complex64::ZERO, NONE, NONE); n];
    let (mut upper, mut pivots, mut bytes) = (Vec::<Vec<(u32, Complex64)>>::new(), vec![], 0);
    for (step, &row) in (0..).zip(&order) {
        let (mut queue, mut free) = (BinaryHeap::new(), vec![]);
        let values = (rows.pointers[row as usize] as usize..).map(&value);
        let own = Vec::from_iter(rows.cols(row as usize).iter().copied().zip(values));
        let mut next = Some((&own, Complex64::ONE));
        while let Some((entries, multiple)) = next {
            for &(col, entry) in entries {
                let (sum, mark, step) = &mut cells[col as usize];
                if *mark != row {
                    (*sum, *mark) = (Complex64::ZERO, row);
                    if *step == NONE { free.push(col) } else { queue.push(Reverse((*step, col))) }
                }
                *sum += multiple * entry;
            }
            next = queue
                .pop()
                .map(|Reverse((step, col))| (&upper[step as usize], -cells[col as usize].0));
        }
        let size = |col: &u32| cells[*col as usize].0.l1_norm() * weights[*col as usize];
        let largest = free.iter().copied().max_by(|a, b| size(a).total_cmp(&size(b)));
        let col = largest.filter(|col| size(col) > 0.0).ok_or(FactorError::Singular(vec![]))?;
        (pivot_cols[row as usize], cells[col as usize].2) = (col, step);
        let (pivot, others) = (cells[col as usize].0, free.iter().filter(|it| **it != col));
        let inverse = pivot.finv();
        upper.push(others.map(|&it| (it, cells[it as usize].0 * inverse)).collect());
        pivots.push(pivot);
        bytes += 32 * free.len() as u64;
        options.check_memory(bytes)?;
        if cancel.is_cancelled() {
            return Err(FactorError::Cancelled);
        }
    }
    Ok(Elimination { order, pivots, pivot_cols })
}

/// Returns factors that equilibrate the columns, so that their scaling does not decide the pivots.
///
/// Source: Sinkhorn and Knopp, Pacific J. Math. 21 (1967).
fn column_weights(rows: Rows, size: impl Fn(usize) -> f64) -> Vec<f64> {
    let mut weights = vec![1.0; rows.count()];
    for _ in 0..50 {
        let mut sums = vec![0.0; rows.count()];
        for row in 0..rows.count() {
            let entries = (rows.pointers[row] as usize..).zip(rows.cols(row));
            let terms =
                entries.map(|(entry, &col)| (col as usize, size(entry) * weights[col as usize]));
            let norm: f64 = terms.clone().map(|it| it.1).sum();
            terms.for_each(|(col, term)| sums[col] += term / norm);
        }
        weights.iter_mut().zip(sums).filter(|it| it.1.is_normal()).for_each(|(it, sum)| *it /= sum);
    }
    weights
}
