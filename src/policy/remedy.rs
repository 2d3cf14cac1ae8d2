//! Says what a client can do when a solve stopped short.

use weir_solver::MethodName;
use weir_solver::advanced::{LiveStop, OtherMethods, StopReason};

/// A way out for people, or `None` where there is none, or the client set the limit that was reached. A
/// method is named only where it was seen to solve the system, or where it is said that it was not tried.
pub fn way_out(reason: &StopReason, others: OtherMethods) -> Option<String> {
    match reason {
        StopReason::IterationLimit { .. } => match others {
            OtherMethods::Hybrid(_) | OtherMethods::Unpreconditioned(_) => way_to(others),
            OtherMethods::Untried | OtherMethods::None => None,
        },
        StopReason::PrecisionLimit { .. } => match others {
            OtherMethods::Hybrid(_) | OtherMethods::Unpreconditioned(_) => way_to(others),
            OtherMethods::Untried | OtherMethods::None => Some(
                "take x as it is, this method comes no closer in numbers of 64 bits; or raise the tolerance"
                    .to_owned(),
            ),
        },
        StopReason::Singular { .. } => Some(
            "ground the system (fix one unknown of each component) or check for missing rows"
                .to_owned(),
        ),
        StopReason::Inconsistent { way_out, .. } => Some(way_out.clone()),
        StopReason::Corrupted { .. } => Some(
            "open the session again with the system as it should be, and check this machine's memory"
                .to_owned(),
        ),
        StopReason::OutOfMemoryBudget { needed_bytes, .. } => {
            let raise = format!(
                "raise the memory limit to at least {} MiB",
                needed_bytes.div_ceil(1 << 20)
            );
            Some(match way_to(others) {
                Some(other) => format!("{other}; or {raise}"),
                None => raise,
            })
        }
        StopReason::Breakdown { .. }
        | StopReason::Indefinite { .. }
        | StopReason::Diverged { .. }
        | StopReason::Stagnated { .. }
        | StopReason::Unsuited { .. } => way_to(others),
    }
}

fn way_to(others: OtherMethods) -> Option<String> {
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

/// What can be done where no engine settles a changed system of a session that was opened with the method
/// `asked`.
pub fn way_out_of_live_stop(stop: &LiveStop, asked: MethodName) -> String {
    let change = "change the system again: the session goes on, and tries anew with every change";
    let hybrid = match asked {
        MethodName::Hybrid => None,
        _ => Some(
            "try a session with method `hybrid`, which goes on with another method where one fails; it was not \
             tried on this system"
                .to_owned(),
        ),
    };
    let other = match stop {
        LiveStop::Method(reason) => way_out(reason, OtherMethods::None).or(match reason {
            StopReason::IterationLimit { .. } => None,
            _ => hybrid,
        }),
        LiveStop::Refused(_) | LiveStop::DominanceLost { .. } => hybrid,
        LiveStop::NoRelaxationProof { .. }
        | LiveStop::Relaxation(_)
        | LiveStop::Path(_)
        | LiveStop::NoPath { .. }
        | LiveStop::SetUpLost { .. } => None,
    };
    match other {
        Some(other) => format!("{change}; or {other}"),
        None => change.to_owned(),
    }
}
