//! Hints: what the caller can do about an error.

use crate::cold::OtherMethods;
use crate::live::report::LiveStop;
use crate::types::options::MethodName;
use crate::types::outcome::{Refusal, StopReason};

/// Returns the hint for a method that cannot start.
pub(crate) fn for_refusal(refusal: &Refusal) -> Option<String> {
    match refusal {
        Refusal::ZeroDiagonal { instead, .. }
        | Refusal::NotSymmetric { instead, .. }
        | Refusal::NotPositiveDefinite { instead, .. }
        | Refusal::WrongClass { instead, .. } => {
            Some(format!("use method `{instead}`, which chooses for you"))
        }
        Refusal::UselessPreconditioner { .. } => {
            Some("leave `preconditioner` out: the method chooses one that it can use".to_owned())
        }
        Refusal::GuessLength { .. } | Refusal::GuessNotFinite { .. } | Refusal::Option(_) => None,
    }
}

/// Returns the hint for a solve that stopped. There is none if the caller set the limit that was reached. Another method
/// is recommended only if it was seen to solve the system, or with the remark that it was not tried.
pub(crate) fn for_stop(reason: &StopReason, others: OtherMethods) -> Option<String> {
    match reason {
        StopReason::IterationLimit { .. } => match others {
            OtherMethods::Hybrid(_) | OtherMethods::Unpreconditioned(_) => for_other_methods(others),
            OtherMethods::Untried | OtherMethods::None => None,
        },
        StopReason::PrecisionLimit { .. } => match others {
            OtherMethods::Hybrid(_) | OtherMethods::Unpreconditioned(_) => for_other_methods(others),
            OtherMethods::Untried | OtherMethods::None => Some(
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
            Some(match for_other_methods(others) {
                Some(other) => format!("{other}; or {raise}"),
                None => raise,
            })
        }
        StopReason::Breakdown { .. }
        | StopReason::Indefinite { .. }
        | StopReason::Diverged { .. }
        | StopReason::Stagnated { .. }
        | StopReason::Unsuited { .. } => for_other_methods(others),
    }
}

fn for_other_methods(others: OtherMethods) -> Option<String> {
    match others {
        OtherMethods::None => None,
        OtherMethods::Unpreconditioned(method) => Some(format!(
            "leave the preconditioner out: `{method}` then chooses one by itself and solves this system"
        )),
        OtherMethods::Hybrid(method) => {
            Some(format!("use method `hybrid`: it solves this system, with `{method}`"))
        }
        OtherMethods::Untried => Some(
            "try method `hybrid`, which goes on with another method where one fails; this system is \
             too large to find out beforehand whether one solves it"
                .to_owned(),
        ),
    }
}

/// Returns the hint for a version of a live system that no strategy solves. `is_self` is the requested method.
pub(crate) fn for_live_stop(stop: &LiveStop, asked: MethodName) -> String {
    let change = "update the system again: every update starts a new attempt";
    let hybrid = match asked {
        MethodName::Hybrid => None,
        _ => Some(
            "try method `hybrid`, which switches to another method when one fails; it was not tried on this system"
                .to_owned(),
        ),
    };
    let other = match stop {
        LiveStop::Method(reason) => for_stop(reason, OtherMethods::None).or(match reason {
            StopReason::IterationLimit { .. } => None,
            _ => hybrid,
        }),
        LiveStop::Refused(_) | LiveStop::DominanceLost { .. } => hybrid,
        LiveStop::NoRelaxationProof { .. }
        | LiveStop::Relaxation(_)
        | LiveStop::FactorUpdate(_)
        | LiveStop::NoPath { .. }
        | LiveStop::SetUpLost { .. } => None,
    };
    match other {
        Some(other) => format!("{change}; or {other}"),
        None => change.to_owned(),
    }
}
