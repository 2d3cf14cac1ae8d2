//! Hints: what the caller can do about an error.

use crate::cold::AlternativeMethod;
use crate::live::report::StrategyError;
use crate::types::options::MethodName;
use crate::types::outcome::{MethodError, StopReason};

/// Returns the hint for a method that cannot start.
pub(crate) fn for_method_error(error: &MethodError) -> Option<String> {
    match error {
        MethodError::ZeroDiagonal { alternative, .. }
        | MethodError::NotSymmetric { alternative, .. }
        | MethodError::NotPositiveDefinite { alternative, .. }
        | MethodError::UnsuitableMatrix { alternative, .. } => {
            Some(format!("use method `{alternative}`, which chooses for you"))
        }
        MethodError::UnsupportedPreconditioner { .. } => {
            Some("leave `preconditioner` out: the method chooses one that it can use".to_owned())
        }
        MethodError::GuessLength { .. }
        | MethodError::GuessNotFinite { .. }
        | MethodError::Option(_) => None,
    }
}

/// Returns the hint for a solve that stopped. There is none if the caller set the limit that was reached. Another method
/// is recommended only if it was seen to solve the system, or with the remark that it was not tried.
pub(crate) fn for_stop_reason(
    reason: &StopReason,
    alternative: AlternativeMethod,
) -> Option<String> {
    match reason {
        StopReason::IterationLimit { .. } => match alternative {
            AlternativeMethod::Hybrid(_) | AlternativeMethod::Unpreconditioned(_) => for_alternative(alternative),
            AlternativeMethod::Untried | AlternativeMethod::None => None,
        },
        StopReason::PrecisionLimit { .. } => match alternative {
            AlternativeMethod::Hybrid(_) | AlternativeMethod::Unpreconditioned(_) => for_alternative(alternative),
            AlternativeMethod::Untried | AlternativeMethod::None => Some(
                "take x as it is, this method comes no closer in numbers of 64 bits; or raise the tolerance"
                    .to_owned(),
            ),
        },
        StopReason::Singular { .. } => Some(
            "ground the system (fix one unknown of each component) or check for missing rows"
                .to_owned(),
        ),
        StopReason::Inconsistent { hint, .. } => Some(hint.clone()),
        StopReason::Corrupted { .. } => Some(
            "load the system again, and check this machine's memory"
                .to_owned(),
        ),
        StopReason::OutOfMemoryBudget { needed_bytes, .. } => {
            let raise = format!(
                "raise the memory limit to at least {} MiB",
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
        AlternativeMethod::Unpreconditioned(method) => Some(format!(
            "leave the preconditioner out: `{method}` then chooses one by itself and solves this system"
        )),
        AlternativeMethod::Hybrid(method) => {
            Some(format!("use method `hybrid`: it solves this system, with `{method}`"))
        }
        AlternativeMethod::Untried => Some(
            "try method `hybrid`, which goes on with another method where one fails; this system is \
             too large to find out beforehand whether one solves it"
                .to_owned(),
        ),
    }
}

/// Returns the hint for a version of a live system that no strategy solves. `requested` is the requested method.
pub(crate) fn for_strategy_error(stop: &StrategyError, requested: MethodName) -> String {
    let retry = "update the system again: every update starts a new attempt";
    let hybrid = match requested {
        MethodName::Hybrid => None,
        _ => Some(
            "try method `hybrid`, which switches to another method when one fails; it was not tried on this system"
                .to_owned(),
        ),
    };
    let other = match stop {
        StrategyError::Method(reason) => {
            for_stop_reason(reason, AlternativeMethod::None).or(match reason {
                StopReason::IterationLimit { .. } => None,
                _ => hybrid,
            })
        }
        StrategyError::Rejected(_) | StrategyError::DominanceLost { .. } => hybrid,
        StrategyError::NoRelaxationProof { .. }
        | StrategyError::Relaxation(_)
        | StrategyError::FactorUpdate(_)
        | StrategyError::NoFactorUpdate { .. }
        | StrategyError::SetupLost { .. } => None,
    };
    match other {
        Some(other) => format!("{retry}; or {other}"),
        None => retry.to_owned(),
    }
}
