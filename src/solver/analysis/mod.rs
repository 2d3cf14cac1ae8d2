//! Analysis of the matrix properties that methods rely on: symmetry, diagonal dominance, signs,
//! bandwidth, connected components and structural rank. [`suitability`] turns the results into a
//! verdict for each method.
//!
//! Pattern symmetry, bandwidth and entry counts refer to stored entries. All other properties refer
//! to values and ignore explicit zeros. If a diagonal entry and the off-diagonal sum of its row or
//! column differ only by rounding error, they are treated as equal when theorems are applied.

pub(crate) mod columns;
pub(crate) mod definiteness;
pub(crate) mod dominance;
mod graph;
pub(crate) mod matching;
mod stats;
pub(crate) mod suitability;
mod symmetry;

pub use definiteness::Definiteness;
pub use dominance::{Dominance, DominanceKind, Violation};
pub use matching::StructuralRank;
pub use suitability::{Suitability, Verdict};

use crate::sparse::csr::{LinearSystem, Rows};
use crate::sparse::parallel;
use crate::types::options::MethodName;

use columns::ColumnSum;
use dominance::Connectivity;
use graph::Digraph;
use stats::Columns;

/// Largest relative difference between `a_ij` and `a_ji` that is attributed to rounding in the
/// caller's arithmetic.
pub(crate) const SYMMETRY_ROUNDING: f64 = 1e-12;

/// Structural and numerical properties of an n × n matrix `A`.
#[derive(Debug, Clone, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Analysis {
    /// Number of rows and columns, n.
    pub order: usize,
    /// Number of stored entries, including explicit zeros.
    pub nonzeros: usize,
    /// Stored entries as a fraction of n².
    pub density: f64,
    /// Largest number of stored entries in a row.
    pub max_row_entries: usize,
    /// Largest number of stored entries in a column.
    pub max_column_entries: usize,
    /// Largest sum of absolute values in a row.
    pub norm_infinity: f64,
    /// Largest sum of absolute values in a column.
    pub norm_one: f64,
    /// Whether `A` equals its transpose, in its pattern and in its values.
    pub symmetry: Symmetry,
    /// Diagonal dominance by rows.
    pub row_dominance: Dominance,
    /// Diagonal dominance by columns.
    pub column_dominance: Dominance,
    /// Gershgorin lower bound on the smallest eigenvalue of `(A + Aᵀ)/2`: the minimum over `i` of
    /// `a_ii` minus the mean of the absolute off-diagonal sums of row `i` and column `i`, minus an
    /// allowance for rounding.
    pub symmetric_part_gap: f64,
    /// The range of the diagonal entries, and how many are zero or negative.
    pub diagonal: Diagonal,
    /// The signs of the off-diagonal entries.
    pub signs: Signs,
    /// How far the stored entries extend below and above the diagonal.
    pub bandwidth: Bandwidth,
    /// The independent subsystems into which `A` splits.
    pub components: Components,
    /// Empty rows and columns, and the structural rank.
    pub structure: Structure,
    /// Whether `A` is proven to be definite, proven not to be, or neither.
    pub definiteness: Definiteness,
    /// The condition that proves `A` to be an H-matrix, if one was found. An H-matrix is
    /// nonsingular, and Jacobi and Gauss-Seidel converge on it.
    pub h_matrix: Option<HMatrixProof>,
    /// Whether `A` is proven to be a nonsingular M-matrix: an H-matrix with a positive diagonal and
    /// no positive off-diagonal entries, so that `A⁻¹ ≥ 0`.
    pub m_matrix: bool,
    /// The suitability of each method, in the order `jacobi`, `gauss_seidel`, `cg`, `bicgstab`,
    /// `gmres`, `direct`, `hybrid`.
    pub suitability: Vec<Suitability>,
}

/// The symmetry of the pattern and the values of `A`.
#[derive(Debug, Clone, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Symmetry {
    /// Whether `(i, j)` is stored if and only if `(j, i)` is.
    pub pattern: bool,
    /// Whether `a_ij = a_ji` exactly, for all entries.
    pub values: bool,
    /// Largest `|a_ij − a_ji| / max(|a_ij|, |a_ji|)`: 0 for a symmetric matrix, and at most 2. A
    /// difference that is only rounding error relative to `√|a_ii a_jj|` is measured against that
    /// value instead.
    pub max_relative_difference: f64,
    /// The first entry in row-major order with `a_ij ≠ a_ji`.
    pub first_asymmetry: Option<Asymmetry>,
}

impl Symmetry {
    /// Returns whether `a_ij` and `a_ji` always agree to a relative difference of 1e-12.
    pub fn holds_up_to_rounding(&self) -> bool {
        self.max_relative_difference <= SYMMETRY_ROUNDING
    }
}

/// A pair of entries that breaks symmetry: `a(row, col) = value` and `a(col, row) = mirrored`. An
/// entry that is not stored is 0.
#[derive(Debug, Clone, Copy, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Asymmetry {
    /// Zero-based row of the entry.
    pub row: usize,
    /// Zero-based column of the entry.
    pub col: usize,
    /// The entry at `(row, col)`.
    pub value: f64,
    /// The entry at `(col, row)`.
    pub mirrored: f64,
}

/// Statistics of the diagonal of `A`. A missing entry counts as zero.
#[derive(Debug, Clone, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Diagonal {
    /// Number of diagonal entries that are zero or not stored.
    pub zeros: usize,
    /// Zero-based index of the first row whose diagonal entry is zero, if there is one.
    pub first_zero: Option<usize>,
    /// Number of diagonal entries that are less than zero.
    pub negatives: usize,
    /// Zero-based index of the first row whose diagonal entry is negative, if there is one.
    pub first_negative: Option<usize>,
    /// Minimum of the diagonal entries, by signed value rather than by magnitude.
    pub smallest: f64,
    /// Maximum of the diagonal entries, by signed value rather than by magnitude.
    pub largest: f64,
}

/// How many off-diagonal entries of `A` are positive, and which is the first. With none, `A` is a
/// Z-matrix.
#[derive(Debug, Clone, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Signs {
    /// Whether no off-diagonal entry is positive.
    pub z_matrix: bool,
    /// Number of off-diagonal entries that are greater than zero.
    pub positive_off_diagonals: usize,
    /// The first positive off-diagonal entry in row-major order, if there is one.
    pub first_positive: Option<Entry>,
}

/// The row, column and value of one entry of `A`.
#[derive(Debug, Clone, Copy, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Entry {
    /// Zero-based row index `i`.
    pub row: usize,
    /// Zero-based column index `j`.
    pub col: usize,
    /// The coefficient `a_ij`.
    pub value: f64,
}

/// The lower and upper bandwidth: the largest `i − j` and `j − i` over all stored entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Bandwidth {
    /// Largest distance of a stored entry below the diagonal, or 0 if there is none.
    pub lower: usize,
    /// Largest distance of a stored entry above the diagonal, or 0 if there is none.
    pub upper: usize,
}

/// Connected components of the graph in which each nonzero `a_ij` links `i` and `j`. Each component
/// is an independent subsystem.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Components {
    /// Number of components. It is 1 if all unknowns are connected.
    pub count: usize,
    /// Number of unknowns in the largest component.
    pub largest: usize,
}

/// Properties of `A` that depend only on the positions of its nonzeros: empty rows, empty columns
/// and the structural rank.
#[derive(Debug, Clone, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Structure {
    /// Number of rows without a nonzero entry. Any such row makes `A` singular.
    pub empty_rows: usize,
    /// Zero-based index of the first row without a nonzero entry, if there is one.
    pub first_empty_row: Option<usize>,
    /// Number of columns without a nonzero entry. Any such column makes `A` singular.
    pub empty_columns: usize,
    /// Zero-based index of the first column without a nonzero entry, if there is one.
    pub first_empty_column: Option<usize>,
    /// The largest rank that a matrix with the same positions of nonzeros can have.
    pub rank: StructuralRank,
}

/// A sufficient condition for `A` to be an H-matrix, meaning that its comparison matrix is a
/// nonsingular M-matrix.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "serde", serde(rename_all = "snake_case"))]
pub enum HMatrixProof {
    /// Every row is strictly diagonally dominant.
    StrictRows,
    /// Every column is strictly diagonally dominant.
    StrictColumns,
    /// `A` is irreducible, and its rows are weakly dominant, at least one of them strictly.
    IrreducibleRows,
    /// `A` is irreducible, and its columns are weakly dominant, at least one of them strictly.
    IrreducibleColumns,
    /// Every row is weakly dominant, and has a path of nonzeros to a strictly dominant row.
    WeaklyChainedRows,
    /// Every column is weakly dominant, and has a path of nonzeros to a strictly dominant column.
    WeaklyChainedColumns,
    /// Triangular with a nonzero diagonal, but not diagonally dominant. Rounding errors may grow
    /// like `(|a_ij| / |a_ii|)ⁿ`.
    Triangular,
}

impl HMatrixProof {
    /// Returns whether the condition also implies numerical stability, so that results for exact
    /// arithmetic carry over to floating point. This holds for diagonal dominance, under which no
    /// iteration amplifies the error.
    pub fn is_stable(self) -> bool {
        match self {
            Self::StrictRows
            | Self::StrictColumns
            | Self::IrreducibleRows
            | Self::IrreducibleColumns
            | Self::WeaklyChainedRows
            | Self::WeaklyChainedColumns => true,
            Self::Triangular => false,
        }
    }
}

impl Analysis {
    /// Predicted cost of an analysis, in passes over `A`.
    pub const PASSES: u64 = 20;

    /// Analyzes the matrix of a system.
    ///
    /// Takes O(nnz) time, about as long as a few products with `A`, and 24 n bytes of memory. The
    /// pattern of `Aᵀ` (4 bytes per entry) is built temporarily, and only if the sums alone do not
    /// determine the kind of dominance.
    pub fn new(system: &LinearSystem) -> Self {
        Self::from_rows(system.rows())
    }

    /// Analyzes a square matrix without a right-hand side. See [`new`](Self::new).
    pub(crate) fn from_rows(rows: Rows) -> Self {
        let order = rows.count();
        let nonzeros = rows.values().len();
        let MatrixScan { symmetry, components, columns, mut stats } = scan_matrix(rows);

        // The graph of a symmetric matrix is undirected, so connected implies strongly connected.
        let is_strongly_connected = symmetry.values && components.count == 1;
        // Explicit zeros are not edges, so symmetric values imply a symmetric graph.
        let forward = Digraph::Rows(rows);
        let reverse = || if symmetry.values { forward } else { columns.graph(rows) };
        let row_dominance = stats.row_counts.finish(|| {
            if is_strongly_connected {
                Connectivity::StronglyConnected
            } else {
                graph::connectivity(forward, reverse(), &stats.row_dominances)
            }
        });
        let column_dominance = stats.column_counts.finish(|| {
            if is_strongly_connected {
                Connectivity::StronglyConnected
            } else {
                graph::connectivity(reverse(), forward, &stats.column_dominances)
            }
        });

        let h_matrix = h_matrix_proof(&stats, row_dominance.kind, column_dominance.kind);
        let rank = matching::structural_rank(rows, &stats.diagonals);
        let structure = std::mem::take(&mut stats.empty).into_structure(rank);
        let definiteness = Definiteness::classify(rows, &symmetry, &stats, h_matrix);
        let m_matrix = h_matrix.is_some()
            && stats.signs.z_matrix
            && stats.diagonal.negatives == 0
            && stats.diagonal.zeros == 0;

        let mut analysis = Self {
            order,
            nonzeros,
            density: nonzeros as f64 / (order as f64).powi(2),
            max_row_entries: stats.max_row_entries,
            max_column_entries: stats.max_column_entries,
            norm_infinity: stats.norm_infinity,
            norm_one: stats.norm_one,
            components,
            symmetry,
            row_dominance,
            column_dominance,
            symmetric_part_gap: stats.symmetric_part_gap,
            diagonal: stats.diagonal,
            signs: stats.signs,
            bandwidth: stats.bandwidth,
            structure,
            definiteness,
            h_matrix,
            m_matrix,
            suitability: vec![],
        };
        analysis.suitability = suitability::assess(&analysis);
        analysis
    }

    /// Returns whether `method` is certain to work on this matrix, may work or cannot work, with
    /// the reason.
    pub fn suitability_for(&self, method: MethodName) -> &Suitability {
        self.suitability
            .iter()
            .find(|entry| entry.method == method)
            .expect("every method has been assessed")
    }

    /// Returns whether `A` is proven to be nonsingular.
    pub fn is_nonsingular(&self) -> bool {
        self.h_matrix.is_some() || self.symmetric_part_gap > 0.0
    }

    /// Returns the proof that `A` is an H-matrix, if it also implies numerical stability.
    pub fn stable_h_matrix_proof(&self) -> Option<HMatrixProof> {
        self.h_matrix.filter(|proof| proof.is_stable())
    }
}

/// The results of [`scan_matrix`].
struct MatrixScan<'a> {
    symmetry: Symmetry,
    components: Components,
    columns: Columns<'a>,
    stats: stats::MatrixStats,
}

/// Scans `A` for its symmetry, connected components, column sums and row statistics. The results do
/// not depend on the order of the scans or on the number of threads.
fn scan_matrix(rows: Rows<'_>) -> MatrixScan<'_> {
    let likely_symmetric = symmetry::looks_symmetric(rows);
    let symmetric_columns = Columns::Symmetric;
    let ((symmetry, components), speculation) = if likely_symmetric {
        join_if_large(
            rows,
            || symmetry::scan(rows),
            || Speculation::Stats(Box::new(stats::compute(rows, &symmetric_columns))),
        )
    } else {
        join_if_large(rows, || symmetry::scan(rows), || Speculation::Sums(columns::sums(rows)))
    };
    let symmetric = symmetry.pattern && symmetry.values;
    let column_sums = match speculation {
        Speculation::Stats(stats) if symmetric => {
            return MatrixScan { symmetry, components, columns: symmetric_columns, stats: *stats };
        }
        Speculation::Stats(_) => columns::sums(rows),
        Speculation::Sums(sums) => sums,
    };
    let columns = Columns::summed(rows, column_sums);
    let stats = stats::compute(rows, &columns);
    MatrixScan { symmetry, components, columns, stats }
}

/// What is computed in parallel with the test of `A` for symmetry: the full statistics if `A` looks
/// symmetric, otherwise its column sums.
enum Speculation {
    /// Statistics that are valid only if the matrix is symmetric.
    Stats(Box<stats::MatrixStats>),
    Sums(Vec<ColumnSum>),
}

/// Runs both closures, in parallel if the matrix is large enough.
fn join_if_large<A: Send, B: Send>(
    rows: Rows<'_>,
    first: impl FnOnce() -> A + Send,
    second: impl FnOnce() -> B + Send,
) -> (A, B) {
    if rows.values().len() >= stats::MIN_PARALLEL_ENTRIES {
        parallel::join(first, second)
    } else {
        (first(), second())
    }
}

fn h_matrix_proof(
    stats: &stats::MatrixStats,
    rows: DominanceKind,
    columns: DominanceKind,
) -> Option<HMatrixProof> {
    use DominanceKind as Kind;
    let triangular = stats.bandwidth.lower == 0 || stats.bandwidth.upper == 0;
    match (rows, columns) {
        (Kind::Strict, _) => Some(HMatrixProof::StrictRows),
        (_, Kind::Strict) => Some(HMatrixProof::StrictColumns),
        (Kind::Irreducible, _) => Some(HMatrixProof::IrreducibleRows),
        (_, Kind::Irreducible) => Some(HMatrixProof::IrreducibleColumns),
        (Kind::WeaklyChained, _) => Some(HMatrixProof::WeaklyChainedRows),
        (_, Kind::WeaklyChained) => Some(HMatrixProof::WeaklyChainedColumns),
        (Kind::Weak | Kind::None, Kind::Weak | Kind::None)
            if triangular && stats.diagonal.zeros == 0 =>
        {
            Some(HMatrixProof::Triangular)
        }
        (Kind::Weak | Kind::None, Kind::Weak | Kind::None) => None,
    }
}

/// Returns whether `A` is symmetric up to rounding. One pass over `A`, or O(1) for most matrices
/// that are not.
pub(crate) fn is_symmetric(rows: Rows) -> bool {
    if !symmetry::looks_symmetric(rows) {
        return false;
    }
    let (symmetry, _) = symmetry::scan(rows);
    symmetry.holds_up_to_rounding()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sparse::csr::MatrixArrays;

    fn analyze(dense: &[&[f64]]) -> Analysis {
        let n = dense.len();
        let arrays = MatrixArrays::Dense { values: dense.concat() };
        Analysis::new(&LinearSystem::assemble(n, n, arrays, vec![1.0; n]).unwrap())
    }

    fn check(dense: &[&[f64]], expected: [(MethodName, Verdict); 4]) {
        let analysis = analyze(dense);
        for (method, verdict) in expected {
            let entry = analysis.suitability_for(method);
            assert_eq!(entry.verdict, verdict, "{method}: {}", entry.reason);
        }
    }

    fn verdicts(
        jacobi: Verdict,
        cg: Verdict,
        gmres: Verdict,
        direct: Verdict,
    ) -> [(MethodName, Verdict); 4] {
        [
            (MethodName::Jacobi, jacobi),
            (MethodName::Cg, cg),
            (MethodName::Gmres, gmres),
            (MethodName::Direct, direct),
        ]
    }

    use Verdict::{Certain, Impossible, Possible};

    #[test]
    fn grounded_laplacian_is_positive_definite() {
        let laplacian: &[&[f64]] = &[&[2.0, -1.0, 0.0], &[-1.0, 2.0, -1.0], &[0.0, -1.0, 2.0]];
        let analysis = analyze(laplacian);
        assert_eq!(analysis.row_dominance.kind, DominanceKind::Irreducible);
        assert_eq!(analysis.definiteness, Definiteness::Positive);
        assert!(analysis.m_matrix);
        check(laplacian, verdicts(Certain, Certain, Possible, Certain));
    }

    #[test]
    fn ungrounded_laplacian_has_no_guarantee() {
        let singular: &[&[f64]] = &[&[1.0, -1.0], &[-1.0, 1.0]];
        assert_eq!(analyze(singular).row_dominance.kind, DominanceKind::Weak);
        check(singular, verdicts(Possible, Possible, Possible, Possible));
    }

    #[test]
    fn non_dominant_triangular_matrix_has_no_guarantee() {
        let non_dominant: &[&[f64]] = &[&[1.0, 0.0, 0.0], &[10.0, 1.0, 0.0], &[0.0, 10.0, 1.0]];
        assert_eq!(analyze(non_dominant).h_matrix, Some(HMatrixProof::Triangular));
        assert!(analyze(non_dominant).suitability.iter().all(|found| found.verdict != Certain));
        let dominant: &[&[f64]] = &[&[1.0, 0.0, 0.0], &[-1.0, 1.0, 0.0], &[0.0, -1.0, 1.0]];
        assert_eq!(analyze(dominant).h_matrix, Some(HMatrixProof::WeaklyChainedRows));
        check(dominant, verdicts(Certain, Impossible, Possible, Certain));
    }

    #[test]
    fn underflow_does_not_prove_nonsingularity() {
        let subnormal = 5e-324;
        let singular: &[&[f64]] = &[&[subnormal, -subnormal], &[-subnormal, subnormal]];
        assert!(!analyze(singular).is_nonsingular());
        check(singular, verdicts(Possible, Possible, Possible, Possible));
    }

    #[test]
    fn symmetric_part_gap_is_a_lower_bound() {
        let matrix: &[&[f64]] = &[&[1.0, 1e-20], &[1e-20, 1.0]];
        let gap = analyze(matrix).symmetric_part_gap;
        assert!(
            gap < 1.0 && gap > 1.0 - 1e-14,
            "expected a lower bound close to 1 - 1e-20, found {gap}"
        );
    }

    #[test]
    fn zero_diagonal_rules_out_jacobi_and_cg() {
        check(&[&[0.0, 1.0], &[1.0, 0.0]], verdicts(Impossible, Impossible, Possible, Possible));
    }

    #[test]
    fn indefinite_minor_rules_out_jacobi_and_cg() {
        check(&[&[1.0, 2.0], &[2.0, 1.0]], verdicts(Impossible, Impossible, Possible, Possible));
    }

    #[test]
    fn asymmetric_dominant_matrix_suits_jacobi_not_cg() {
        let matrix: &[&[f64]] = &[&[3.0, 1.0], &[0.0, 2.0]];
        check(matrix, verdicts(Certain, Impossible, Possible, Certain));
        let found = analyze(matrix).symmetry.first_asymmetry.unwrap();
        assert_eq!(found, Asymmetry { row: 0, col: 1, value: 1.0, mirrored: 0.0 });
    }

    #[test]
    fn structural_singularity_rules_out_all_methods() {
        let matrix: &[&[f64]] = &[&[1.0, 0.0], &[1.0, 0.0]];
        check(matrix, verdicts(Impossible, Impossible, Impossible, Impossible));
        assert_eq!(analyze(matrix).structure.first_empty_column, Some(1));
    }

    #[test]
    fn analyzes_one_by_one_matrix() {
        check(&[&[-2.0]], verdicts(Certain, Impossible, Possible, Certain));
        check(&[&[0.0]], verdicts(Impossible, Impossible, Impossible, Impossible));
    }
}
