//! A COO builder for generated matrices, with support for resistor networks.

use crate::sparse::assembly::assemble;
use crate::sparse::csr::{CsrMatrix, MatrixArrays};

pub(super) struct CooBuilder {
    rows: Vec<u32>,
    cols: Vec<u32>,
    values: Vec<f64>,
}

impl CooBuilder {
    pub(super) fn with_diagonal(order: usize, capacity: usize, value: f64) -> Self {
        let mut builder = Self {
            rows: Vec::with_capacity(capacity),
            cols: Vec::with_capacity(capacity),
            values: Vec::with_capacity(capacity),
        };
        (0..order).for_each(|i| builder.push(i, i, value));
        builder
    }

    pub(super) fn push(&mut self, row: usize, col: usize, value: f64) {
        self.rows.push(row as u32);
        self.cols.push(col as u32);
        self.values.push(value);
    }

    /// Adds a resistor between two nodes. Node 0 is ground, so node k is unknown k − 1.
    pub(super) fn add_resistor(&mut self, from: usize, to: usize, conductance: f64) {
        for (node, neighbor) in [(from, to), (to, from)] {
            if node > 0 {
                self.push(node - 1, node - 1, conductance);
                if neighbor > 0 {
                    self.push(node - 1, neighbor - 1, -conductance);
                }
            }
        }
    }

    pub(super) fn build(self, order: usize) -> CsrMatrix {
        let Self { rows, cols, values } = self;
        let arrays = MatrixArrays::Coordinates { row_indices: rows, col_indices: cols, values };
        assemble(order, order, arrays).expect("generated coordinates are in range")
    }
}
