//! The factorization `L D Mᵀ` with static pivots, which are chosen before the elimination. `L` and
//! `M` are unit lower triangular with one pattern, and are equal if `A` is symmetric.
//!
//! This module maps `A` to a kernel: it permutes matched rows, pairs unknowns, and applies the entries
//! outside the diagonal blocks of the block triangular form.
//!
//! - A *side* is one of the factors `L` and `M`.
//! - A *node* is what one pivot eliminates: a real unknown, a complex one, or a pair of real ones.
//! - A *place* is a row or a column of the real matrix that a kernel sees. A node has one or two.
//! - A *stage* is a set of diagonal blocks of the block triangular form that depend only on earlier
//!   stages. A *coupling* is an entry between two stages.
//!
//! Source: Li and Demmel, *Making sparse Gaussian elimination scalable by static pivoting*, 1998;
//! Tinney, Brandwajn and Chan, *Sparse vector methods*, 1985, for solves along paths.

#![expect(clippy::needless_range_loop, reason = "the kernels index several small arrays together")]

mod couplings;
mod inversion;
mod multifrontal;
mod plan;
mod regularization;
mod simplicial;
mod solve;
mod symmetry;
mod update;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use num_complex::Complex64;

use super::KernelError;
use super::ordering::Pattern;
use crate::sparse::pattern::SparsityPattern;
use crate::sparse::view::{Field, MatrixView};
use crate::types::cancel::CancelToken;

use couplings::Couplings;
pub(super) use multifrontal::FrontWorkspace;
use multifrontal::Multifrontal;
pub(super) use plan::Plan;
use regularization::Regularization;
use simplicial::Simplicial;
pub(super) use symmetry::is_symmetric;
pub(crate) use symmetry::{Asymmetry, find_asymmetry};
pub(crate) use update::EntryChange;
pub(super) use update::NetChanges;

/// The smallest pivot, relative to its matched entry or to the diagonal of a Schur complement. At `√ε`,
/// the perturbation is as large as the rounding errors that the pivot amplifies.
const MIN_RELATIVE_PIVOT: f64 = 1e-8;

#[derive(Debug, Clone)]
pub(super) struct StaticLu {
    pattern: Arc<Pattern>,
    kernel: Kernel,
    /// The row that is matched to each node. Empty if the pivots are the diagonal of `A`.
    matching: Vec<u32>,
    /// The index in the kernel's matrix of each row and each column of `A`, unless they are the same.
    places: Option<[Vec<u32>; 2]>,
    couplings: Couplings,
    /// `None` without values.
    placement: Option<Arc<Placement>>,
    /// `Some` for a saddle point matrix whose pivots are its diagonal.
    regularization: Option<Regularization>,
    /// The value that replaces a smaller pivot of each node. Empty without a matching or a regularization.
    floors: Vec<f64>,
    mean_path_entries: f64,
    field: Field,
    /// Whether a pivot that is not positive is an error.
    is_definite: bool,
    /// Whether a tiny pivot was replaced, so that every solve needs refinement.
    pub is_perturbed: bool,
    /// The estimated relative error that updates have accumulated since the factorization.
    update_error: f64,
}

#[derive(Debug, Clone)]
enum Kernel {
    Scalars(Simplicial<1>),
    Pairs(Simplicial<2>),
    Real(Multifrontal<1>),
    Complex(Multifrontal<2>),
}

/// Evaluates the same expression for any kernel.
macro_rules! with_kernel {
    ($kernel:expr, $name:ident => $body:expr) => {
        match $kernel {
            Kernel::Scalars($name) => $body,
            Kernel::Pairs($name) => $body,
            Kernel::Real($name) => $body,
            Kernel::Complex($name) => $body,
        }
    };
}
use with_kernel;

/// The predicted memory of a kernel.
struct KernelBytes {
    factor: u64,
    /// What a factorization needs in addition while it runs.
    workspace: u64,
}

/// What is known about the pattern whose entries the kernel has placed.
#[derive(Debug)]
struct Placement {
    pattern: Arc<SparsityPattern>,
    /// Whether only one triangle was placed.
    has_one_side: bool,
    /// The entry that is matched to each node, if it is stored.
    matched_entries: Vec<Option<u32>>,
}

/// The column and the row of each pivot, in the order of elimination.
pub(super) struct PivotOrder {
    pub cols: Vec<u32>,
    pub rows: Vec<u32>,
}

/// One of the two triangular factors.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Side {
    L,
    M,
}

impl Side {
    fn other(self) -> Self {
        if self == Self::L { Self::M } else { Self::L }
    }
}

/// The values of `A` in the numbering of a kernel. The two parts of a complex entry are the first
/// column of its block in the real form.
#[derive(Clone, Copy)]
struct Entries<'a> {
    matrix: MatrixView<'a>,
    /// The place of each row and of each column, unless they are the same.
    places: Option<&'a [Vec<u32>; 2]>,
    /// The stage of each place. Entries in the column of an earlier stage are left out.
    stages: &'a [u32],
}

impl Entries<'_> {
    fn count(self) -> usize {
        self.matrix.values().len()
    }

    /// Calls `visit` with the index, the row and the column of each value, until it returns `None`.
    #[inline(always)]
    fn try_for_each(self, mut visit: impl FnMut(usize, usize, usize) -> Option<()>) -> Option<()> {
        let lists = self.matrix.lists();
        let parts = self.matrix.field().parts();
        let place = |side: usize, index: usize| {
            self.places.map_or(index, |places| places[side][index] as usize)
        };
        for (entry, (row, &col)) in lists.entry_rows().zip(lists.indices).enumerate() {
            let col = place(1, parts * col as usize);
            for part in 0..parts {
                let row = place(0, parts * row as usize + part);
                if self.stages.is_empty() || self.stages[row] <= self.stages[col] {
                    visit(parts * entry + part, row, col)?;
                }
            }
        }
        Some(())
    }
}

/// What a kernel consults at each pivot.
struct Pivoting<'a> {
    /// The value that replaces a smaller pivot of each node. Empty if no pivot is replaced.
    floors: &'a [f64],
    is_definite: bool,
    is_perturbed: AtomicBool,
    cancel: &'a CancelToken,
}

impl Pivoting<'_> {
    #[inline(always)]
    fn check_cancelled(&self) -> Result<(), KernelError> {
        if self.cancel.is_cancelled() { Err(KernelError::Cancelled) } else { Ok(()) }
    }

    #[inline(always)]
    fn check_sign(&self, node: u32, pivot: f64) -> Result<(), KernelError> {
        if !self.is_definite || pivot >= f64::MIN_POSITIVE {
            Ok(())
        } else {
            Err(KernelError::NotPositive { node, is_zero: pivot == 0.0 })
        }
    }

    /// Returns the real number that replaces a real or complex `pivot`, if that is too small, and
    /// records the perturbation.
    #[inline(always)]
    fn replacement<const P: usize>(&self, node: u32, pivot: [f64; P]) -> Option<f64> {
        let floor = *self.floors.get(node as usize)?;
        if !pivot.iter().all(|part| part.abs() < floor.abs()) {
            return None;
        }
        self.is_perturbed.store(true, Relaxed);
        Some(floor)
    }
}

#[inline(always)]
fn reciprocal(pivot: f64) -> Result<f64, KernelError> {
    if pivot.is_normal() { Ok(1.0 / pivot) } else { Err(KernelError::ZeroPivot) }
}

impl StaticLu {
    pub(crate) fn is_symmetric(&self) -> bool {
        with_kernel!(&self.kernel, kernel => kernel.is_symmetric)
    }

    pub(crate) fn has_values(&self) -> bool {
        self.placement.is_some()
    }

    pub(crate) fn is_multifrontal(&self) -> bool {
        matches!(self.kernel, Kernel::Real(_) | Kernel::Complex(_))
    }

    /// Returns the natural size of each unknown, if a zero pivot of a saddle point matrix was replaced.
    pub(crate) fn regularized_units(&self) -> Option<&[f64]> {
        self.regularization.as_ref().filter(|_| self.is_perturbed).map(Regularization::units)
    }

    /// Returns whether `M` has no storage.
    pub(crate) fn has_one_side(&self) -> bool {
        self.is_multifrontal() && self.is_symmetric()
    }

    /// Returns the number of places per node.
    pub(crate) fn node_size(&self) -> usize {
        match self.kernel {
            Kernel::Scalars(_) | Kernel::Real(_) => 1,
            Kernel::Pairs(_) | Kernel::Complex(_) => 2,
        }
    }

    pub(crate) fn field(&self) -> Field {
        self.field
    }

    /// Returns the row that is matched to each column. Empty if the pivots are the diagonal.
    pub(crate) fn matching(&self) -> &[u32] {
        &self.matching
    }

    /// Returns the column and the matched row of each pivot, if the factor is very sparse. The stages
    /// are reversed, so that a column has no entries in the rows of later stages.
    pub(crate) fn pivot_order(&self) -> Option<PivotOrder> {
        if self.matching.is_empty() || self.is_multifrontal() {
            return None;
        }
        let stages = (0..self.pattern.stage_ends().len()).rev();
        let nodes = stages.flat_map(|stage| self.nodes(self.pattern.stage_range(stage)));
        let (cols, rows) = nodes.map(|col| (col as u32, self.matching[col])).unzip();
        Some(PivotOrder { cols, rows })
    }

    /// Computes the values in place. Frees them on failure. A kernel that
    /// [has one side](Self::has_one_side) reads only one triangle.
    pub(crate) fn factorize(
        &mut self,
        matrix: MatrixView,
        workspace: &mut FrontWorkspace,
        cancel: &CancelToken,
    ) -> Result<(), KernelError> {
        self.try_factorize(matrix, workspace, cancel).inspect_err(|_| {
            with_kernel!(&mut self.kernel, kernel => kernel.release());
            self.couplings = Couplings::default();
            self.placement = None;
        })
    }

    fn try_factorize(
        &mut self,
        matrix: MatrixView,
        workspace: &mut FrontWorkspace,
        cancel: &CancelToken,
    ) -> Result<(), KernelError> {
        let placement = self.place(matrix).ok_or(KernelError::Mismatch)?;
        self.floors.clear();
        self.floors.extend(placement.matched_entries.iter().map(|entry| {
            entry.map_or(0.0, |entry| MIN_RELATIVE_PIVOT * matrix.magnitude(entry as usize))
        }));
        if let (Some(regularization), Some(rows)) = (&mut self.regularization, matrix.real_rows()) {
            regularization.assign(rows, &mut self.floors);
        }

        self.couplings.assign(matrix.values());
        let pivoting = Pivoting {
            floors: &self.floors,
            is_definite: self.is_definite,
            is_perturbed: AtomicBool::new(false),
            cancel,
        };
        match &mut self.kernel {
            Kernel::Scalars(kernel) => kernel.factorize(matrix, &pivoting),
            Kernel::Pairs(kernel) => kernel.factorize(matrix, &pivoting),
            Kernel::Real(kernel) => kernel.factorize(matrix.values(), &pivoting, workspace),
            Kernel::Complex(kernel) => kernel.factorize(matrix.values(), &pivoting, workspace),
        }?;
        self.is_perturbed = pivoting.is_perturbed.into_inner();
        self.update_error = 0.0;
        Ok(())
    }

    /// Finds the place of each entry, unless the pattern is the last one. Returns `None` if the
    /// matrix does not fit the analysis.
    fn place(&mut self, matrix: MatrixView) -> Option<Arc<Placement>> {
        let place_count = self.node_size() * self.pattern.owners().len();
        let real_order = self.places.as_ref().map_or(place_count, |[rows, _]| rows.len());
        if matrix.field() != self.field || matrix.real_order() != real_order {
            return None;
        }

        let lists = matrix.lists();
        let has_one_side = self.has_one_side();
        let known = self.placement.as_ref().filter(|placement| {
            placement.has_one_side == has_one_side && matrix.pattern().equals(&placement.pattern)
        });
        if known.is_some() {
            return known.cloned();
        }

        let stages = self.stages_of_places();
        let all = Entries { matrix, places: self.places.as_ref(), stages: &[] };
        // A kernel with one side ignores the upper triangle, so it would not notice the mirror image
        // of a coupling.
        if has_one_side && !stages.is_empty() {
            all.try_for_each(|_, row, col| (stages[row] >= stages[col]).then_some(()))?;
        }

        self.couplings = Couplings::find(all, &stages, self.pattern.stage_ends().len());
        with_kernel!(&mut self.kernel, kernel => kernel.place(Entries { stages: &stages, ..all }))?;
        let matched_entry =
            |(col, &row): (u32, &u32)| lists.find(row as usize, col).map(|entry| entry as u32);
        self.placement = Some(Arc::new(Placement {
            pattern: matrix.pattern().to_shared(),
            has_one_side,
            matched_entries: (0..).zip(&self.matching).map(matched_entry).collect(),
        }));
        self.placement.clone()
    }

    /// Returns the stage of the block triangular form of each place, or nothing if there is only one.
    fn stages_of_places(&self) -> Vec<u32> {
        let ends = self.pattern.stage_ends();
        let stage = |owner: &u32| ends.partition_point(|end| end <= owner) as u32;
        let owners = if ends.len() > 1 { self.pattern.owners() } else { &[] };
        owners
            .iter()
            .flat_map(|owner| std::iter::repeat_n(stage(owner), self.node_size()))
            .collect()
    }

    /// Calls `visit` with the inverse of each pivot, or with the determinant of the inverse of a real
    /// 2 × 2 pivot.
    #[inline(always)]
    pub(crate) fn for_each_inverse_pivot(&self, mut visit: impl FnMut(Complex64)) {
        match (&self.kernel, self.field) {
            (Kernel::Scalars(kernel), _) => {
                kernel.inverse_pivots().for_each(|[[a]]| visit(a.into()))
            }
            (Kernel::Pairs(kernel), Field::Real) => {
                kernel.inverse_pivots().for_each(|[[a, c], [b, d]]| visit((a * d - b * c).into()));
            }
            (Kernel::Pairs(kernel), Field::Complex) => {
                kernel.inverse_pivots().for_each(|[[p, q], _]| visit(Complex64::new(p, q)));
            }
            (Kernel::Real(kernel), _) => kernel.for_each_inverse_pivot(|[a]| visit(a.into())),
            (Kernel::Complex(kernel), _) => {
                kernel.for_each_inverse_pivot(|[p, q]| visit(Complex64::new(p, q)));
            }
        }
    }

    /// Returns the nodes in the order of elimination.
    pub(crate) fn elimination_order(&self) -> impl Iterator<Item = usize> {
        self.nodes(0..self.pattern.count())
    }

    /// Calls `visit` with the row, the column and the value of each entry below the diagonal of `L`,
    /// including explicit zeros. The rows and the columns are nodes, which must be real scalars.
    pub(crate) fn for_each_lower_entry(&self, visit: impl FnMut(u32, u32, f64)) {
        match &self.kernel {
            Kernel::Scalars(kernel) => kernel.for_each_lower_entry(visit),
            Kernel::Real(kernel) => kernel.for_each_lower_entry(visit),
            Kernel::Pairs(_) | Kernel::Complex(_) => unreachable!("the nodes are real scalars"),
        }
    }

    /// Counts the negative pivots, if `A` is real and symmetric (Sylvester's law of inertia).
    pub(crate) fn negative_eigenvalues(&self) -> Option<usize> {
        (self.is_symmetric() && self.is_plain()).then(|| {
            let mut count = 0;
            self.for_each_inverse_pivot(|inverse| count += usize::from(inverse.re < 0.0));
            count
        })
    }

    /// Returns whether the kernel has all of `A`, and its nodes are the unknowns.
    pub(crate) fn is_plain(&self) -> bool {
        self.places.is_none() && self.node_size() == 1 && self.pattern.stage_ends().len() == 1
    }
}
