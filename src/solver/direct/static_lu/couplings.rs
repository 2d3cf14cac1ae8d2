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
    /// The places of its row and its column.
    places: [u32; 2],
    /// `value` is `sign` times the value of `A` with this index.
    source: u32,
    sign: f32,
    value: f64,
}

impl Couplings {
    /// Lists the `entries` whose column belongs to an earlier stage than their row. `stages` has one
    /// of `count` stages for each place.
    pub(crate) fn find(entries: Entries, stages: &[u32], count: usize) -> Self {
        if count == 1 {
            return Self::default();
        }
        let mut list = vec![];
        let mut push = |row: usize, col: usize, source: usize, sign: f32| {
            let places = [row as u32, col as u32];
            list.push(Coupling { places, source: source as u32, sign, value: 0.0 });
        };
        entries.try_for_each(|source, row, col| {
            if stages[row] > stages[col] {
                push(row, col, source, 1.0);
                if entries.matrix.field() == Field::Complex {
                    push(row ^ 1, col + 1, source, if row % 2 == 0 { 1.0 } else { -1.0 });
                }
            }
            Some(())
        });
        let keys = Vec::from_iter(list.iter().map(|coupling| stages[coupling.places[0] as usize]));
        let by_stage = Graph::from_edges(count, &keys, 0..keys.len() as u32);
        let list = by_stage.neighbors.iter().map(|&index| list[index as usize]).collect();
        Self { starts: by_stage.pointers, list }
    }

    /// Copies the values from those of `A`.
    pub(crate) fn assign(&mut self, values: &[f64]) {
        for coupling in &mut self.list {
            coupling.value = f64::from(coupling.sign) * values[coupling.source as usize];
        }
    }

    /// Subtracts from `x` the product of the rows of `stage`, or of their transpose, with `x`.
    pub(crate) fn apply<const K: usize>(&self, stage: usize, side: Side, x: &mut [[f64; K]]) {
        let Some(&[start, end]) = self.starts.get(stage..stage + 2) else { return };
        for Coupling { places, value, .. } in &self.list[start as usize..end as usize] {
            let known = x[places[side.other() as usize] as usize];
            subtract_scaled(&mut x[places[side as usize] as usize], *value, &known);
        }
    }
}
