//! A method that the caller has requested by name: its validation, and its default preconditioner.

use super::candidate::{Candidate, method_label};
use crate::analysis::{Analysis, Asymmetry, Definiteness, Diagonal, Verdict};
use crate::driver::scaling_search::{self, SearchLimits};
use crate::sparse::csr::Rows;
use crate::system::STRONG_DOMINANCE_GAP;
use crate::types::decimal::Decimal;
use crate::types::options::{MethodName, Options, PreconditionerName};
use crate::types::outcome::MethodError;

/// Number of matrix-vector products that may be spent on proving that a matrix is not an H-matrix.
const MAX_REFUTATION_PRODUCTS: u64 = 512;

/// Returns the requested method with its preconditioner, or `None` for `direct`.
///
/// # Errors
/// Fails if the method cannot work on this matrix.
pub(super) fn candidate(
    analysis: &Analysis,
    rows: Rows,
    options: &Options,
) -> Result<Option<Candidate>, MethodError> {
    validate_method(analysis, rows, options)?;
    let method = options.method;
    let (preconditioner, reason) = match options.preconditioner {
        // Scaling the rows by the diagonal does not change the iterates of these methods.
        Some(PreconditionerName::Jacobi)
            if matches!(method, MethodName::Jacobi | MethodName::GaussSeidel) =>
        {
            let reason = "as requested; the Jacobi preconditioner is part of the method";
            (PreconditionerName::None, reason.to_owned())
        }
        Some(requested) => (requested, "as requested".to_owned()),
        None => default_preconditioner(method, analysis),
    };
    Ok((method != MethodName::Direct).then(|| Candidate::new(method, preconditioner, &reason, 0.0)))
}

/// Returns the default preconditioner for an explicitly requested method, and the reason for it.
fn default_preconditioner(method: MethodName, analysis: &Analysis) -> (PreconditionerName, String) {
    let name = match method {
        MethodName::Jacobi | MethodName::GaussSeidel | MethodName::Direct | MethodName::Hybrid => {
            PreconditionerName::None
        }
        MethodName::Cg | MethodName::Bicgstab | MethodName::Gmres => {
            if analysis.diagonal.first_zero.is_some() {
                PreconditionerName::None
            } else if super::hybrid::dominance_gap(analysis) >= STRONG_DOMINANCE_GAP {
                PreconditionerName::Jacobi
            } else {
                PreconditionerName::Ilu
            }
        }
    };
    let reason = match name {
        PreconditionerName::None => "as requested",
        PreconditionerName::Jacobi => {
            "the matrix is strictly diagonally dominant, so its diagonal is a good preconditioner"
        }
        PreconditionerName::Ilu => {
            "the matrix is not strongly diagonally dominant, so its diagonal would be a poor \
             preconditioner"
        }
        PreconditionerName::Ssor | PreconditionerName::Amg => "as requested",
    };
    (name, reason.to_owned())
}

/// Rejects a requested method or preconditioner that cannot work on this matrix.
fn validate_method(analysis: &Analysis, rows: Rows, options: &Options) -> Result<(), MethodError> {
    let method = options.method;
    let preconditioner = options.preconditioner.unwrap_or(PreconditionerName::None);
    let needs_diagonal = match method {
        MethodName::Jacobi | MethodName::GaussSeidel => true,
        MethodName::Cg | MethodName::Bicgstab | MethodName::Gmres => false,
        MethodName::Direct | MethodName::Hybrid => false,
    };

    let is_supported = match preconditioner {
        PreconditionerName::None => true,
        PreconditionerName::Jacobi => method != MethodName::Direct,
        PreconditionerName::Ssor | PreconditionerName::Ilu | PreconditionerName::Amg => {
            !needs_diagonal && method != MethodName::Direct
        }
    };
    if !is_supported {
        return Err(MethodError::UnsupportedPreconditioner { method, preconditioner });
    }

    if method == MethodName::Cg {
        validate_cg(analysis, rows)?;
    }
    match analysis.diagonal.first_zero {
        Some(row) if needs_diagonal || preconditioner != PreconditionerName::None => {
            let method = method_label(method, preconditioner);
            Err(MethodError::ZeroDiagonal { method, row, alternative: MethodName::Hybrid })
        }
        Some(_) | None if needs_diagonal => validate_relaxation(analysis, rows, options),
        Some(_) | None => Ok(()),
    }
}

/// Rejects Jacobi and Gauss-Seidel for a symmetric indefinite matrix.
///
/// If all diagonal entries have the same sign, these methods provably do not converge (see
/// [`Analysis::suitability_for`]). With mixed signs, convergence is only guaranteed for an
/// H-matrix, so up to [`MAX_REFUTATION_PRODUCTS`] matrix-vector products are spent on proving that
/// `A` is not one. If that search is inconclusive, the method is allowed.
fn validate_relaxation(
    analysis: &Analysis,
    rows: Rows,
    options: &Options,
) -> Result<(), MethodError> {
    let method = options.method;
    let wrong_class = |evidence| {
        Err(MethodError::UnsuitableMatrix { method, evidence, alternative: MethodName::Hybrid })
    };
    let suitability = analysis.suitability_for(method);
    if suitability.verdict == Verdict::Impossible {
        return wrong_class(suitability.reason.clone());
    }

    let Definiteness::RefutedByDiagonal { row, value } = analysis.definiteness else {
        return Ok(());
    };
    let is_h_matrix = analysis.h_matrix.is_some();
    if is_h_matrix || !analysis.symmetry.values {
        return Ok(());
    }

    let limits = SearchLimits {
        max_entries: MAX_REFUTATION_PRODUCTS * rows.values().len() as u64,
        max_memory_bytes: options.max_memory_bytes,
    };
    match scaling_search::find(rows, limits) {
        Err(error) if error.disproves_h_matrix() => wrong_class(format!(
            "the matrix is symmetric indefinite (entry ({row}, {row}) is {}); {error}",
            Decimal(value)
        )),
        Ok(_) | Err(_) => Ok(()),
    }
}

fn validate_cg(analysis: &Analysis, rows: Rows) -> Result<(), MethodError> {
    let alternative = MethodName::Hybrid;
    if let Some(asymmetry) = analysis.symmetry.first_asymmetry
        && !analysis.symmetry.holds_up_to_rounding()
    {
        let Asymmetry { row, col, value, mirrored } = asymmetry;
        return Err(MethodError::NotSymmetric { row, col, value, mirrored, alternative });
    }
    let Diagonal { first_zero, first_negative, .. } = analysis.diagonal;
    match first_zero.into_iter().chain(first_negative).min() {
        Some(row) => {
            let value = rows.value_at(row, row as u32);
            Err(MethodError::NotPositiveDefinite { row, value, alternative })
        }
        None => Ok(()),
    }
}
