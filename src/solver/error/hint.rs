//! Hints that tell the caller how to fix an error.

use crate::driver::{AlternativeMethod, Failure};
use crate::types::options::MethodName;
use crate::types::outcome::{MethodError, StopReason};

/// Returns the hint for a method that cannot start, or `None` if the error is in an option or the
/// initial guess.
pub(crate) fn for_method_error(error: &MethodError) -> Option<String> {
    match error {
        MethodError::ZeroDiagonal { alternative, .. }
        | MethodError::NotSymmetric { alternative, .. }
        | MethodError::NotPositiveDefinite { alternative, .. }
        | MethodError::UnsuitableMatrix { alternative, .. } => Some(use_method(*alternative)),
        MethodError::UnsupportedPreconditioner { .. } => {
            Some("omit `preconditioner` to have a compatible one selected automatically".to_owned())
        }
        MethodError::GuessLength { .. }
        | MethodError::GuessNotFinite { .. }
        | MethodError::Option(_) => None,
    }
}

fn use_method(alternative: MethodName) -> String {
    format!("use method `{alternative}`, which selects a suitable method automatically")
}

/// Returns what to check after a method failed and no other method is known to succeed.
///
/// This advice is appended to the message instead of being a hint, because a hint names a specific
/// fix. [`StopReason`] omits it, because its text also explains automatic method switches.
pub(crate) fn general_advice(reason: &StopReason) -> Option<&'static str> {
    match reason {
        StopReason::Breakdown { .. } | StopReason::Diverged { .. } => {
            Some("check that the matrix is nonsingular and well scaled")
        }
        StopReason::Stagnated { .. } => {
            Some("check that the matrix is nonsingular and well scaled, or increase `tolerance`")
        }
        StopReason::Indefinite { .. } => {
            Some("check the signs of the matrix entries, and that the matrix is nonsingular")
        }
        StopReason::Unsuitable { .. } => {
            Some("check that the matrix is nonsingular, or choose another `preconditioner`")
        }
        StopReason::IterationLimit { .. }
        | StopReason::Singular { .. }
        | StopReason::Inconsistent { .. }
        | StopReason::PrecisionLimit { .. }
        | StopReason::OutOfMemoryBudget { .. }
        | StopReason::Corrupted { .. } => None,
    }
}

/// Returns the hint for a solve that stopped without converging, if there is one.
///
/// At the iteration limit, there is a hint only if another method is known to succeed. Another
/// method is recommended only if a trial run showed that it solves the system; otherwise the hint
/// says that it was not tried.
pub(crate) fn for_stop_reason(
    reason: &StopReason,
    alternative: AlternativeMethod,
) -> Option<String> {
    match reason {
        StopReason::IterationLimit { .. } => match alternative {
            AlternativeMethod::Hybrid(_) | AlternativeMethod::DefaultPreconditioner(_) => {
                for_alternative(alternative)
            }
            AlternativeMethod::Untried | AlternativeMethod::None => None,
        },
        StopReason::PrecisionLimit { .. } => match alternative {
            AlternativeMethod::Hybrid(_) | AlternativeMethod::DefaultPreconditioner(_) => {
                for_alternative(alternative)
            }
            AlternativeMethod::Untried | AlternativeMethod::None => Some(
                "increase `tolerance`, or accept `x` as it is: this method cannot improve it in \
                 double precision"
                    .to_owned(),
            ),
        },
        StopReason::Singular { .. } => Some(
            "ground the system (fix one unknown in each connected component), or check for \
             missing rows"
                .to_owned(),
        ),
        StopReason::Inconsistent { hint, .. } => Some(hint.clone()),
        StopReason::Corrupted { .. } => {
            Some("reload the system, and check this machine for faulty memory".to_owned())
        }
        StopReason::OutOfMemoryBudget { needed_bytes: u64::MAX, .. } => {
            for_alternative(alternative)
        }
        StopReason::OutOfMemoryBudget { needed_bytes, .. } => {
            let raise = format!(
                "increase the memory limit to at least {} MiB (a server also caps it at what is \
                 free of its `--max-memory`)",
                needed_bytes.div_ceil(1 << 20)
            );
            Some(match for_alternative(alternative) {
                Some(other) => format!("{other}; or {raise}"),
                None => raise,
            })
        }
        StopReason::Breakdown { .. }
        | StopReason::Indefinite { .. }
        | StopReason::Diverged { .. }
        | StopReason::Stagnated { .. }
        | StopReason::Unsuitable { .. } => for_alternative(alternative),
    }
}

fn for_alternative(alternative: AlternativeMethod) -> Option<String> {
    match alternative {
        AlternativeMethod::None => None,
        AlternativeMethod::DefaultPreconditioner(method) => Some(format!(
            "omit `preconditioner`: `{method}` solves this system with the one that is selected \
             automatically"
        )),
        AlternativeMethod::Hybrid(method) => {
            Some(format!("use method `hybrid`, which solves this system with `{method}`"))
        }
        AlternativeMethod::Untried => Some(
            "try method `hybrid`, which switches to another method when one fails (not tested in \
             advance, because the system is too large)"
                .to_owned(),
        ),
    }
}

/// Returns the hint for a live system whose current version cannot be solved. `specific` is the
/// hint of a cold solve, and `requested` the method that the caller selected.
pub(crate) fn for_live_failure(
    failure: &Failure,
    specific: Option<String>,
    requested: MethodName,
) -> String {
    let retry = "update the system again (every update triggers a new solve attempt)";
    let general = match failure {
        Failure::Stopped(StopReason::IterationLimit { .. }, _) | Failure::Rejected(_) => None,
        Failure::Stopped(reason, _) if requested == MethodName::Hybrid => general_advice(reason),
        Failure::Stopped(..) => Some(
            "try method `hybrid`, which switches to another method when one fails (not tested on \
             this system)",
        ),
    };
    match specific.as_deref().or(general) {
        Some(other) => format!("{retry}; or {other}"),
        None => retry.to_owned(),
    }
}
