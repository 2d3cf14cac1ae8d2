//! Predicts from the matrix analysis whether each method will work. The verdicts "certain" and
//! "impossible" require a theorem. Every other case is "possible", with the evidence for or against
//! the method.

use super::{Analysis, Definiteness, HMatrixProof, StructuralRank};
use crate::types::decimal::Decimal;
use crate::types::options::MethodName;

/// Whether a method is known in advance to work on a system.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "serde", serde(rename_all = "snake_case"))]
#[cfg_attr(feature = "schemars", schemars(rename = "SuitabilityVerdict"))]
pub enum Verdict {
    /// With default options, the method converges from every initial guess. This is proven in exact
    /// arithmetic, with margins that exceed rounding error, and rounding errors are not amplified.
    Certain,
    /// Convergence is neither proven nor ruled out.
    Possible,
    /// The method cannot start, or the matrix violates one of its requirements.
    Impossible,
}

/// Whether one solution method is certain to work on a matrix, may work or cannot work, with the
/// reason.
#[derive(Debug, Clone, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Suitability {
    /// The method that was assessed.
    pub method: MethodName,
    /// Whether the method is certain to work on this matrix, may work or cannot work.
    pub verdict: Verdict,
    /// Human-readable evidence for why the method will, may or cannot work on this matrix.
    pub reason: String,
}

/// Predicts from the matrix analysis whether each solution method will work, in the order of
/// [`MethodName::ALL`].
pub(crate) fn assess(analysis: &Analysis) -> Vec<Suitability> {
    MethodName::ALL
        .into_iter()
        .map(|method| {
            let (verdict, reason) = singular(analysis).unwrap_or_else(|| match method {
                MethodName::Jacobi => stationary(analysis, method),
                MethodName::GaussSeidel => stationary(analysis, method),
                MethodName::Cg => cg(analysis),
                MethodName::Bicgstab => bicgstab(analysis),
                MethodName::Gmres => gmres(analysis),
                MethodName::Direct => direct(analysis),
                MethodName::Hybrid => hybrid(analysis),
            });
            Suitability { method, verdict, reason }
        })
        .collect()
}

type Assessment = (Verdict, String);

fn singular(analysis: &Analysis) -> Option<Assessment> {
    let StructuralRank::Deficient { row, rows, .. } = analysis.structure.rank else {
        return None;
    };
    let evidence = match rows {
        1 => format!("row {row} has no nonzero entries"),
        _ => {
            format!(
                "{rows} rows, including row {row}, have nonzeros in only {} of the columns",
                rows - 1
            )
        }
    };
    Some((Verdict::Impossible, format!("the matrix is structurally singular: {evidence}")))
}

fn stationary(analysis: &Analysis, method: MethodName) -> Assessment {
    if let Some(row) = analysis.diagonal.first_zero {
        let reason = format!("requires a nonzero diagonal, but entry ({row}, {row}) is zero");
        return (Verdict::Impossible, reason);
    }

    if let Some(proof) = analysis.stable_h_matrix_proof() {
        return (Verdict::Certain, h_matrix_reason(analysis, proof, method));
    }

    let one_sign =
        analysis.diagonal.negatives == 0 || analysis.diagonal.negatives == analysis.order;
    if analysis.symmetry.values && one_sign && analysis.definiteness.is_refuted() {
        let reason = format!(
            "the matrix is symmetric with a diagonal of one sign, so convergence requires it to \
             be definite, but {}",
            indefiniteness_reason(&analysis.definiteness)
        );
        return (Verdict::Impossible, reason);
    }

    if analysis.h_matrix.is_some() {
        return (Verdict::Possible, UNSTABLE_TRIANGULAR_REASON.to_owned());
    }
    (
        Verdict::Possible,
        format!("convergence is not guaranteed: {}", non_dominance_reason(analysis)),
    )
}

const UNSTABLE_TRIANGULAR_REASON: &str = "triangular with a nonzero diagonal and therefore nonsingular, but not diagonally dominant, \
     so rounding errors may grow from row to row";

fn h_matrix_reason(analysis: &Analysis, proof: HMatrixProof, method: MethodName) -> String {
    // On a symmetric definite matrix, Gauss-Seidel converges for any damping below 2 (Ostrowski and
    // Reich).
    let any_damping = method == MethodName::GaussSeidel
        && matches!(analysis.definiteness, Definiteness::Positive | Definiteness::Negative);
    let limit = if any_damping { "" } else { "; damping must not exceed 1" };

    let property = match proof {
        HMatrixProof::Triangular => UNSTABLE_TRIANGULAR_REASON.to_owned(),
        HMatrixProof::StrictRows if analysis.row_dominance.min_relative_gap > 0.0 => format!(
            "strictly diagonally dominant by rows, so each undamped iteration multiplies the \
             largest error by at most {:.4}",
            ((1.0 - analysis.row_dominance.min_relative_gap) * 1e4).ceil() / 1e4
        ),
        HMatrixProof::StrictRows => "strictly diagonally dominant by rows".to_owned(),
        HMatrixProof::StrictColumns => "strictly diagonally dominant by columns".to_owned(),
        HMatrixProof::IrreducibleRows => {
            "irreducibly diagonally dominant by rows (Taussky)".to_owned()
        }
        HMatrixProof::IrreducibleColumns => {
            "irreducibly diagonally dominant by columns (Taussky)".to_owned()
        }
        HMatrixProof::WeaklyChainedRows => {
            "weakly chained diagonally dominant by rows, so an H-matrix".to_owned()
        }
        HMatrixProof::WeaklyChainedColumns => {
            "weakly chained diagonally dominant by columns, so an H-matrix".to_owned()
        }
    };
    format!("{property}{limit}")
}

fn cg(analysis: &Analysis) -> Assessment {
    match &analysis.definiteness {
        Definiteness::NotSymmetric => (Verdict::Impossible, asymmetry_reason(analysis)),
        Definiteness::Positive => (
            Verdict::Certain,
            "symmetric positive definite (symmetric H-matrix with positive diagonal)".to_owned(),
        ),
        Definiteness::Negative => (
            Verdict::Impossible,
            "the matrix is negative definite; multiply A and b by -1 to use cg".to_owned(),
        ),
        refuted
        @ (Definiteness::RefutedByDiagonal { .. } | Definiteness::RefutedByMinor { .. }) => (
            Verdict::Impossible,
            format!("requires a positive definite matrix, but {}", indefiniteness_reason(refuted)),
        ),
        Definiteness::Unknown if analysis.diagonal.negatives > 0 => (
            Verdict::Impossible,
            "requires a positive definite matrix, but the diagonal is negative".to_owned(),
        ),
        Definiteness::Unknown => (
            Verdict::Possible,
            format!(
                "{} with a positive diagonal, but not proven to be positive definite",
                if analysis.symmetry.values { "symmetric" } else { "symmetric up to rounding" }
            ),
        ),
    }
}

fn bicgstab(analysis: &Analysis) -> Assessment {
    let reason = if analysis.is_nonsingular() {
        "the matrix is nonsingular, but a breakdown cannot be ruled out"
    } else {
        "convergence is not guaranteed"
    };
    (Verdict::Possible, reason.to_owned())
}

fn gmres(analysis: &Analysis) -> Assessment {
    if analysis.symmetric_part_gap > 0.0 {
        return (
            Verdict::Possible,
            "the symmetric part is positive definite (Gershgorin), so any restart length \
             converges without a preconditioner (Eisenstat, Elman and Schultz); with a \
             preconditioner (the default), convergence is not guaranteed"
                .to_owned(),
        );
    }

    if analysis.definiteness == Definiteness::Positive {
        return (
            Verdict::Possible,
            "symmetric positive definite, so any restart length converges without a \
             preconditioner (Eisenstat, Elman and Schultz); with a preconditioner (the default), \
             convergence is not guaranteed"
                .to_owned(),
        );
    }

    let reason = if analysis.is_nonsingular() {
        "the matrix is nonsingular, so a restart length of n converges in exact arithmetic; \
             shorter lengths may stagnate"
    } else {
        "convergence with restarts is not guaranteed"
    };
    (Verdict::Possible, reason.to_owned())
}

fn direct(analysis: &Analysis) -> Assessment {
    let proven = analysis.stable_h_matrix_proof().is_some() || analysis.symmetric_part_gap > 0.0;
    match analysis.h_matrix {
        _ if proven => (
            Verdict::Certain,
            "the matrix is proven to be nonsingular; the factors must fit in memory".to_owned(),
        ),
        Some(_) => (Verdict::Possible, UNSTABLE_TRIANGULAR_REASON.to_owned()),
        None => (
            Verdict::Possible,
            "succeeds if the factors fit in memory and the matrix is nonsingular, which is not \
             proven"
                .to_owned(),
        ),
    }
}

fn hybrid(analysis: &Analysis) -> Assessment {
    match stationary(analysis, MethodName::GaussSeidel) {
        (Verdict::Certain, _) => (
            Verdict::Certain,
            "can fall back to gauss_seidel, which is guaranteed to converge".to_owned(),
        ),
        (Verdict::Possible | Verdict::Impossible, _) => (
            Verdict::Possible,
            "starts with the most suitable method and switches if progress stalls".to_owned(),
        ),
    }
}

fn asymmetry_reason(analysis: &Analysis) -> String {
    match analysis.symmetry.first_asymmetry {
        Some(entry) => format!(
            "requires a symmetric matrix, but entry ({}, {}) is {} and entry ({}, {}) is {}",
            entry.row, entry.col, entry.value, entry.col, entry.row, entry.mirrored
        ),
        None => "requires a symmetric matrix".to_owned(),
    }
}

fn indefiniteness_reason(definiteness: &Definiteness) -> String {
    match definiteness {
        Definiteness::RefutedByDiagonal { row, value } => {
            format!("entry ({row}, {row}) is {}", Decimal(*value))
        }
        Definiteness::RefutedByMinor { entry, row_diagonal, column_diagonal } => format!(
            "entry ({}, {}) is {}, which exceeds in magnitude the geometric mean of the diagonal \
             entries {row_diagonal} and {column_diagonal}",
            entry.row, entry.col, entry.value
        ),
        Definiteness::NotSymmetric
        | Definiteness::Positive
        | Definiteness::Negative
        | Definiteness::Unknown => "the matrix is not known to be indefinite".to_owned(),
    }
}

fn non_dominance_reason(analysis: &Analysis) -> String {
    match analysis.row_dominance.first_violation {
        Some(violation) => format!(
            "diagonal dominance fails in {} of {} rows, first in row {} (diagonal {}, \
             off-diagonal sum {})",
            analysis.row_dominance.violated_lines,
            analysis.order,
            violation.line,
            Decimal(violation.diagonal),
            Decimal(violation.off_diagonal_sum)
        ),
        None => "the matrix is only weakly diagonally dominant, and some rows have no path to a \
             strictly dominant row"
            .to_owned(),
    }
}
