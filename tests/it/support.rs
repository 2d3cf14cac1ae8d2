//! Set-up shared by the themes: systems, and an independent dense solver to compare with.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::SeedableRng;
use weir::ids::SessionId;
use weir::policy::access::Tenant;
use weir::policy::roster::{Roster, RosterChange};
use weir::runtime::storage::folder::FolderStorage;
use weir::runtime::storage::{Storage, StorageFault, StorageWrite, TakenUp, Unkept, all_unkept};
use weir_formats::matrix_market::{ReadLimits, read_matrix, read_rhs};
use weir_solver::Options;
use weir_solver::advanced::analysis::Analysis;
use weir_solver::advanced::{Engine, LinearSystem, MatrixArrays, Outcome, Refusal, Step, draws};

/// Draws of a test, all of them from its seed.
pub struct Draws(ChaCha8Rng);

impl Draws {
    pub fn seeded(seed: u64) -> Self {
        Self(ChaCha8Rng::seed_from_u64(seed))
    }

    pub fn below(&mut self, count: usize) -> usize {
        draws::below(&mut self.0, count)
    }

    /// Uniform in [−1, 1).
    pub fn number(&mut self) -> f64 {
        draws::signed(&mut self.0)
    }

    /// A multiple of an eighth from 1/8 to 8: binary holds it, and sums of some, exactly.
    pub fn eighths(&mut self) -> f64 {
        (1 + self.below(64)) as f64 / 8.0
    }

    /// A whole number from `-most` to `most`.
    pub fn whole(&mut self, most: usize) -> f64 {
        self.below(2 * most + 1) as f64 - most as f64
    }
}

/// A dense matrix, row by row.
pub type Dense = Vec<Vec<f64>>;

/// The system of a dense matrix, stored without its zeros.
pub fn system_of(dense: &Dense, rhs: Vec<f64>) -> LinearSystem {
    let n = dense.len();
    let (mut row_indices, mut col_indices, mut values) = (vec![], vec![], vec![]);
    for (row, entries) in dense.iter().enumerate() {
        for (col, &value) in entries.iter().enumerate() {
            if value != 0.0 {
                row_indices.push(row as u32);
                col_indices.push(col as u32);
                values.push(value);
            }
        }
    }
    let arrays = MatrixArrays::Coordinates { row_indices, col_indices, values };
    LinearSystem::assemble(n, n, arrays, rhs).expect("the test's system is well formed")
}

/// The matrix of a system, with its zeros.
pub fn dense_of(system: &LinearSystem) -> Dense {
    let order = system.order();
    let mut dense = vec![vec![0.0; order]; order];
    for (row, entries) in dense.iter_mut().enumerate() {
        let (cols, values) = system.rows().row(row);
        cols.iter().zip(values).for_each(|(&col, &value)| entries[col as usize] = value);
    }
    dense
}

/// A power grid that is shipped with weir, by the name of its file.
pub fn grid(name: &str) -> LinearSystem {
    let at = format!("{}/scenarios/systems/{name}", env!("CARGO_MANIFEST_DIR"));
    let matrix = std::fs::read(format!("{at}.mtx")).unwrap();
    let rhs = std::fs::read(format!("{at}_b.mtx")).unwrap();
    let read = read_matrix(&matrix[..], ReadLimits::default()).unwrap();
    let rhs = read_rhs(&rhs[..], read.rows).unwrap();
    LinearSystem::assemble(read.rows, read.cols, read.arrays, rhs).unwrap()
}

/// Solves `A x = b` by Gaussian elimination with partial pivoting, none when a pivot is zero.
/// Shares no code with the methods it judges.
pub fn dense_solution(dense: &Dense, rhs: &[f64]) -> Option<Vec<f64>> {
    let n = rhs.len();
    let mut rows: Vec<Vec<f64>> =
        dense.iter().zip(rhs).map(|(row, b)| row.iter().copied().chain([*b]).collect()).collect();
    for k in 0..n {
        let pivot = (k..n).max_by(|&i, &j| rows[i][k].abs().total_cmp(&rows[j][k].abs()))?;
        rows.swap(k, pivot);
        if rows[k][k] == 0.0 {
            return None;
        }
        for i in k + 1..n {
            let factor = rows[i][k] / rows[k][k];
            let pivot_row = rows[k].clone();
            for (entry, pivot) in rows[i][k..].iter_mut().zip(&pivot_row[k..]) {
                *entry -= factor * pivot;
            }
        }
    }
    let mut x = vec![0.0; n];
    for k in (0..n).rev() {
        let known: f64 = (k + 1..n).map(|j| rows[k][j] * x[j]).sum();
        x[k] = (rows[k][n] - known) / rows[k][k];
    }
    Some(x)
}

/// `‖b − A x‖₂`, entry by entry from the assembled system.
pub fn residual_norm(system: &LinearSystem, x: &[f64]) -> f64 {
    let squares = system.matrix().outer_iterator().zip(system.rhs()).map(|(row, b)| {
        let product: f64 = row.iter().map(|(col, value)| value * x[col]).sum();
        (b - product).powi(2)
    });
    squares.sum::<f64>().sqrt()
}

/// How a solve went.
#[derive(Debug)]
pub struct Solved {
    pub outcome: Outcome,
    pub x: Vec<f64>,
    pub iterations: u64,
    pub steps: Vec<Step>,
}

/// Runs a solve to its end.
pub fn solve(
    system: LinearSystem,
    guess: Option<Vec<f64>>,
    options: Options,
) -> Result<Solved, Refusal> {
    let analysis = Analysis::of(&system);
    let steps_max = options.iterations_max + 100;
    let mut engine = Engine::new(system, analysis, guess, options)?;
    let mut steps = vec![];
    loop {
        let step = engine.step();
        steps.push(step.clone());
        assert!(steps.len() as u64 <= steps_max, "the solve does not end");
        if let Step::Finished(outcome) = step {
            let x = engine.solution().to_vec();
            let iterations = engine.iteration();
            return Ok(Solved { outcome, x, iterations, steps });
        }
    }
}

/// An embedded store that several nodes may have, one after the other, and whose disk is full whenever the
/// test wants it.
#[derive(Clone)]
pub struct SharedStorage {
    inner: Arc<Mutex<FolderStorage>>,
    pub is_full: Arc<AtomicBool>,
}

impl SharedStorage {
    pub fn in_folder(folder: &Path) -> Self {
        let inner = FolderStorage::open(&folder.join("sessions")).unwrap();
        Self { inner: Arc::new(Mutex::new(inner)), is_full: Arc::default() }
    }
}

impl Storage for SharedStorage {
    fn commit(&mut self, writes: &[StorageWrite]) -> Result<(), Unkept> {
        match self.is_full.load(Ordering::Relaxed) {
            true => Err(all_unkept(writes, &StorageFault::new("no space left on device"))),
            false => self.inner.lock().unwrap().commit(writes),
        }
    }

    fn roster(
        &mut self,
        tenant: &Tenant,
        change: Option<RosterChange>,
    ) -> Result<Roster, StorageFault> {
        self.inner.lock().unwrap().roster(tenant, change)
    }

    fn sessions(&mut self) -> Result<Vec<SessionId>, StorageFault> {
        self.inner.lock().unwrap().sessions()
    }

    fn take_up(&mut self, session: SessionId, others: bool) -> Result<TakenUp, StorageFault> {
        // It counts that, which is a write.
        match self.is_full.load(Ordering::Relaxed) {
            true => Err(StorageFault::new("no space left on device")),
            false => self.inner.lock().unwrap().take_up(session, others),
        }
    }
}
