//! The entries outside the diagonal blocks of the block triangular form. They are not factorized.

use super::{Entries, Side};
use crate::direct::ordering::Graph;
use crate::direct::subtract_scaled;
use crate::sparse::view::Field;

/// The entries of the real form, sorted by the stage of their row.
#[derive(Debug, Clone, Default)]
pub(super) struct Couplings {
    /// Where each stage starts. Empty if there is only one.
    starts: Vec<u32>,
    list: Vec<Coupling>,
}

#[derive(Debug, Clone, Copy)]
struct Coupling {
    /// The places of its row and its column. The side `L` writes to the first, and `M` to the second.
    places: [u32; 2],
    /// `value` is `sign` times the value of `A` with this index.
    source: u32,
    sign: f32,
    value: f64,
}

impl Coupling {
    /// Creates a coupling whose value is yet to be [assigned](Couplings::assign).
    fn new(row: usize, col: usize, source: usize, sign: f32) -> Self {
        Self { places: [row as u32, col as u32], source: source as u32, sign, value: 0.0 }
    }

    fn row(&self) -> usize {
        let [row, _] = self.places;
        row as usize
    }
}

impl Couplings {
    /// Lists the `entries` whose column belongs to an earlier stage than their row. `stages` has the
    /// stage of each place.
    pub(crate) fn find(entries: Entries, stages: &[u32], stage_count: usize) -> Self {
        if stage_count == 1 {
            return Self::default();
        }

        let mut unsorted: Vec<Coupling> = vec![];
        entries.try_for_each(|source, row, col| {
            if stages[row] > stages[col] {
                unsorted.push(Coupling::new(row, col, source, 1.0));
                if entries.matrix.field() == Field::Complex {
                    // `entries` has only the first column of the block `[[p, −q], [q, p]]`. The second
                    // has each part in the other row.
                    let other_row = row ^ 1;
                    let is_real_part = row % 2 == 0;
                    let sign = if is_real_part { 1.0 } else { -1.0 };
                    unsorted.push(Coupling::new(other_row, col + 1, source, sign));
                }
            }
            Some(())
        });

        // A counting sort, as the graph from each stage to the indices of its couplings.
        let row_stages = Vec::from_iter(unsorted.iter().map(|coupling| stages[coupling.row()]));
        let by_stage = Graph::from_edges(stage_count, &row_stages, 0..row_stages.len() as u32);
        let list = by_stage.neighbors.iter().map(|&index| unsorted[index as usize]).collect();
        Self { starts: by_stage.pointers, list }
    }

    /// Copies the values from those of `A`.
    pub(crate) fn assign(&mut self, values: &[f64]) {
        for coupling in &mut self.list {
            coupling.value = f64::from(coupling.sign) * values[coupling.source as usize];
        }
    }

    /// Subtracts from `x` the product of the rows of `stage` with `x`. For the side `M`, the rows are
    /// transposed.
    pub(crate) fn apply<const K: usize>(&self, stage: usize, side: Side, x: &mut [[f64; K]]) {
        let Some(&[start, end]) = self.starts.get(stage..stage + 2) else { return };
        for Coupling { places, value, .. } in &self.list[start as usize..end as usize] {
            let known = x[places[side.other() as usize] as usize];
            subtract_scaled(&mut x[places[side as usize] as usize], *value, &known);
        }
    }
}
