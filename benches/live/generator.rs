//! A reproducible sequence of random updates, and the system that results from them.

use std::fmt;

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::SeedableRng;
use weir_solver::advanced::LinearSystem;
use weir_solver::advanced::random::{uniform_index, uniform_signed};
use weir_solver::{CsrMatrix, Update};

/// The relative size of an edit: each one multiplies a value by `1 ± RELATIVE_CHANGE`.
const RELATIVE_CHANGE: f64 = 1e-3;

/// What an edit changes.
#[derive(Clone, Copy)]
pub enum Target {
    B,
    /// A stored entry of `A`.
    Matrix,
    /// A stored entry of `A` and its transposed entry.
    SymmetricMatrix,
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::B => "b",
            Self::Matrix | Self::SymmetricMatrix => "A",
        })
    }
}

pub struct UpdateGenerator {
    pub a: CsrMatrix,
    pub b: Vec<f64>,
    target: Target,
    edits: usize,
    rng: ChaCha8Rng,
}

impl UpdateGenerator {
    /// Starts a sequence of updates with `edits` edits each. Equal arguments give equal sequences.
    pub fn new(system: &LinearSystem, target: Target, edits: usize) -> Self {
        let (a, b) = system.clone().into_parts();
        Self { a, b, target, edits, rng: ChaCha8Rng::seed_from_u64(edits as u64) }
    }

    /// Generates the next update and applies it to `a` and `b`.
    pub fn next_update(&mut self) -> Update {
        let mut update = Update::new();
        (0..self.edits).for_each(|_| self.add_edit(&mut update));
        update
    }

    fn add_edit(&mut self, update: &mut Update) {
        let row = uniform_index(&mut self.rng, self.b.len());
        let factor = 1.0 + RELATIVE_CHANGE.copysign(uniform_signed(&mut self.rng));
        match self.target {
            Target::B => {
                self.b[row] *= factor;
                update.set_b(row, self.b[row]);
            }
            Target::Matrix => {
                let (col, value) = self.scale_entry(row, factor);
                update.set_entry(row, col, value);
            }
            Target::SymmetricMatrix => {
                let (col, value) = self.scale_entry(row, factor);
                self.a.set(col, row, value);
                update.set_entry(row, col, value).set_entry(col, row, value);
            }
        }
    }

    /// Scales a random entry of `row`, and returns its column and new value.
    fn scale_entry(&mut self, row: usize, factor: f64) -> (usize, f64) {
        let stored = self.a.indptr().outer_inds_sz(row);
        let index = stored.start + uniform_index(&mut self.rng, stored.len());
        self.a.data_mut()[index] *= factor;
        (self.a.indices()[index] as usize, self.a.data()[index])
    }

    /// Returns `‖b − A x‖₂ / ‖b‖₂`, computed without weir.
    pub fn relative_residual(&self, x: &[f64]) -> f64 {
        let mut residual: Vec<f64> = self.b.iter().map(|b| -b).collect();
        sprs::prod::mul_acc_mat_vec_csr(self.a.view(), x, &mut residual[..]);
        let norm = |values: &[f64]| values.iter().map(|value| value * value).sum::<f64>().sqrt();
        norm(&residual) / norm(&self.b)
    }
}
