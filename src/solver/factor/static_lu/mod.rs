//! The factorization `L D Mᵀ` with static pivots, which are chosen before the elimination. `L` and
//! `M` are unit lower triangular with one pattern, and are equal if `A` is symmetric.
//!
//! This module maps `A` to a kernel: it permutes matched rows, pairs unknowns, and applies the entries
//! outside the diagonal blocks of the block triangular form.
//!
//! Source: Li and Demmel, *Making sparse Gaussian elimination scalable by static pivoting*, 1998;
//! Tinney, Brandwajn and Chan, *Sparse vector methods*, 1985, for solves along paths.

#![expect(clippy::needless_range_loop, reason = "the kernels index several small arrays together")]

mod complex;
mod multifrontal;
mod network;
mod plan;
mod solve;
mod update;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use super::KernelError;
use super::determinant::{Complex64, LogDeterminant};
use super::ordering::{Graph, Pattern};
use crate::analysis;
use crate::sparse::system::Rows;
use crate::types::cancel::CancelToken;

pub(super) use complex::ComplexMatrix;
use multifrontal::Multifrontal;
use network::Network;
pub(super) use plan::Plan;
pub(crate) use update::EntryChange;
pub(super) use update::NetChanges;

/// The smallest pivot after a matching, relative to its matched entry. At `√ε`, the perturbation is
/// as large as the rounding errors that the pivot amplifies.
const MIN_MATCHED_PIVOT: f64 = 1e-8;

#[derive(Debug, Clone)]
pub(super) struct StaticLu {
    pattern: Arc<Pattern>,
    kernel: Kernel,
    /// The row that is matched to each node. Empty if the pivots are the diagonal of `A`.
    matching: Vec<u32>,
    /// The index in the kernel's matrix of each row and each column of `A`, unless they are the same.
    places: Option<[Vec<u32>; 2]>,
    /// The entries outside the diagonal blocks, and which of them are in the rows of each stage.
    couplings: (Vec<Coupling>, Graph),
    /// The pattern that the kernel has placed, and whether only one triangle. `None` without values.
    placed: Option<(Graph, bool)>,
    mean_path_entries: f64,
    /// Whether `A` is the real form of a complex matrix, and is factorized as that.
    pub is_complex: bool,
    /// Whether a tiny pivot was replaced, so that every solve needs refinement.
    pub is_perturbed: bool,
    /// The estimated relative error that updates have accumulated since the factorization.
    update_error: f64,
}

#[derive(Debug, Clone)]
enum Kernel {
    Scalars(Network<1>),
    Pairs(Network<2>),
    Real(Multifrontal<1>),
    Complex(Multifrontal<2>),
}

/// Evaluates the same expression for any kernel.
macro_rules! with_kernel {
    ($kernel:expr, $it:ident => $body:expr) => {
        match $kernel {
            Kernel::Scalars($it) => $body,
            Kernel::Pairs($it) => $body,
            Kernel::Real($it) => $body,
            Kernel::Complex($it) => $body,
        }
    };
}
use with_kernel;

#[derive(Debug, Clone, Copy)]
struct Coupling {
    /// The places of its row and its column.
    places: [u32; 2],
    value: f64,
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

/// The entries of `A` in the numbering of a kernel.
#[derive(Clone, Copy)]
struct Entries<'a> {
    rows: Rows<'a>,
    places: Option<&'a [Vec<u32>; 2]>,
    /// The stage of each place. Entries in the column of an earlier stage are left out.
    stages: &'a [u32],
}

impl Entries<'_> {
    fn count(self) -> usize {
        self.rows.indices.len()
    }

    /// Calls `visit` with the index, the row and the column of each entry, until it returns `None`.
    fn try_for_each(self, mut visit: impl FnMut(usize, usize, usize) -> Option<()>) -> Option<()> {
        let place =
            |side: usize, index: usize| self.places.map_or(index, |it| it[side][index] as usize);
        for (row, ends) in self.rows.pointers.windows(2).enumerate() {
            let row = place(0, row);
            for entry in ends[0] as usize..ends[1] as usize {
                let col = place(1, self.rows.indices[entry] as usize);
                if self.stages.is_empty() || self.stages[row] <= self.stages[col] {
                    visit(entry, row, col)?;
                }
            }
        }
        Some(())
    }
}

/// What a kernel consults at each pivot.
struct Pivoting<'a> {
    /// The least magnitude of the pivot of each node. Empty if no pivot is replaced.
    floors: Vec<f64>,
    is_perturbed: AtomicBool,
    cancel: &'a CancelToken,
}

impl Pivoting<'_> {
    #[inline(always)]
    fn check_cancelled(&self) -> Result<(), KernelError> {
        if self.cancel.is_cancelled() { Err(KernelError::Cancelled) } else { Ok(()) }
    }

    /// Returns the real number that replaces a real or complex `pivot`, if that is too small.
    #[inline(always)]
    fn replacement<const P: usize>(&self, node: u32, pivot: [f64; P]) -> Option<f64> {
        let floor = *self.floors.get(node as usize)?;
        pivot.iter().all(|part| part.abs() < floor).then(|| {
            self.is_perturbed.store(true, Relaxed);
            floor.copysign(pivot[0])
        })
    }
}

#[inline(always)]
fn reciprocal(pivot: f64) -> Result<f64, KernelError> {
    if pivot.is_normal() { Ok(1.0 / pivot) } else { Err(KernelError::ZeroPivot) }
}

impl StaticLu {
    pub fn is_symmetric(&self) -> bool {
        with_kernel!(&self.kernel, it => it.is_symmetric)
    }

    pub fn has_values(&self) -> bool {
        self.placed.is_some()
    }

    pub fn is_multifrontal(&self) -> bool {
        matches!(self.kernel, Kernel::Real(_) | Kernel::Complex(_))
    }

    /// Returns whether `M` has no storage.
    pub fn has_one_side(&self) -> bool {
        self.is_multifrontal() && self.is_symmetric()
    }

    /// Returns the number of places per node.
    fn node_size(&self) -> usize {
        1 + usize::from(matches!(self.kernel, Kernel::Pairs(_) | Kernel::Complex(_)))
    }

    /// Returns whether `rows` has the order, the form and the symmetry that the kernel assumes.
    pub fn fits(&self, rows: Rows) -> bool {
        let order = self
            .places
            .as_ref()
            .map_or(self.node_size() * self.pattern.owners.len(), |it| it[0].len());
        let assumes_symmetry = self.has_one_side();
        match self.is_complex {
            _ if order != rows.count() => false,
            true => ComplexMatrix::from_real_form(rows)
                .is_some_and(|it| !assumes_symmetry || it.is_symmetric()),
            false => !assumes_symmetry || analysis::is_symmetric(rows),
        }
    }

    /// Computes the values in place, for a matrix that [fits](Self::fits). Frees them on failure.
    pub fn factorize(&mut self, rows: Rows, cancel: &CancelToken) -> Result<(), KernelError> {
        let size = self.node_size();
        let floor = |(node, &row): (usize, &u32)| {
            let parts = (0..size)
                .map(|part| rows.value_at(size * row as usize + part, (size * node) as u32));
            MIN_MATCHED_PIVOT * parts.map(f64::abs).sum::<f64>()
        };
        let floors = self.matching.iter().enumerate().map(floor).collect();
        let pivoting = Pivoting { floors, is_perturbed: AtomicBool::new(false), cancel };
        let result = match self.place(rows) {
            Some(()) => with_kernel!(&mut self.kernel, it => it.factorize(rows.values, &pivoting)),
            None => Err(KernelError::Mismatch),
        };
        (self.is_perturbed, self.update_error) = (pivoting.is_perturbed.into_inner(), 0.0);
        result.inspect_err(|_| {
            with_kernel!(&mut self.kernel, it => it.release());
            (self.couplings, self.placed) = Default::default();
        })
    }

    /// Copies the couplings, and lets the kernel place the other entries unless it knows their
    /// pattern. Returns `None` if one does not fit in the factor.
    fn place(&mut self, rows: Rows) -> Option<()> {
        let (Pattern { owners, stage_ends, .. }, mut stages) = (&*self.pattern, vec![]);
        let all = Entries { rows, places: self.places.as_ref(), stages: &[] };
        if stage_ends.len() > 1 {
            let stage = |owner: &u32| stage_ends.partition_point(|end| end <= owner) as u32;
            stages.extend(
                owners.iter().flat_map(|it| std::iter::repeat_n(stage(it), self.node_size())),
            );
            let (mut list, mut keys) = (vec![], vec![]);
            all.try_for_each(|entry, row, col| {
                if stages[row] > stages[col] {
                    list.push(Coupling {
                        places: [row as u32, col as u32],
                        value: rows.values[entry],
                    });
                    keys.push(stages[row]);
                }
                Some(())
            });
            self.couplings =
                (list, Graph::from_edges(stage_ends.len(), &keys, 0..keys.len() as u32));
        }
        let has_one_side = self.has_one_side();
        if !self.placed.as_ref().is_some_and(|it| it.0.is_pattern_of(rows) && it.1 == has_one_side)
        {
            self.placed = Some((Graph::from_pattern(rows), has_one_side));
            with_kernel!(&mut self.kernel, it => it.place(Entries { stages: &stages, ..all }))?;
        }
        Some(())
    }

    /// Returns the determinant of the matrix that the kernel has factorized: the complex one if
    /// [`is_complex`](Self::is_complex).
    pub fn determinant(&self) -> LogDeterminant<Complex64> {
        let block = |[[a, c], [b, d]]: [[f64; 2]; 2]| match self.is_complex {
            true => Complex64::new(a, c),
            false => (a * d - b * c).into(),
        };
        let inverses: Vec<Complex64> = match &self.kernel {
            Kernel::Scalars(it) => it.inverse_pivots().map(|[[it]]| it.into()).collect(),
            Kernel::Pairs(it) => it.inverse_pivots().map(block).collect(),
            Kernel::Real(it) => it.inverse_pivots().into_iter().map(|[it]| it.into()).collect(),
            Kernel::Complex(it) => {
                it.inverse_pivots().into_iter().map(|[p, q]| Complex64::new(p, q)).collect()
            }
        };
        let inverse = LogDeterminant::from_pivots(&inverses, &self.matching);
        LogDeterminant { sign: inverse.sign.conj(), log_abs: 0.0 - inverse.log_abs }
    }

    /// Counts the negative pivots, if `A` is real and symmetric (Sylvester's law of inertia).
    pub fn negative_eigenvalues(&self) -> Option<usize> {
        match &self.kernel {
            _ if !(self.is_symmetric() && self.is_plain()) => None,
            Kernel::Scalars(it) => Some(it.inverse_pivots().filter(|[[it]]| *it < 0.0).count()),
            Kernel::Real(it) => Some(it.inverse_pivots().iter().filter(|[it]| *it < 0.0).count()),
            Kernel::Pairs(_) | Kernel::Complex(_) => None,
        }
    }

    /// Returns whether the kernel has all of `A`, and its nodes are the unknowns.
    pub fn is_plain(&self) -> bool {
        self.places.is_none() && self.node_size() == 1 && self.pattern.stage_ends.len() == 1
    }
}
