//! Formats frames for the trace.

use weir_policy::ids::SystemVersion;
use weir_protocol::stream::frame::{CorrectionApplied, Frame, FrameBody, IterationUpdate};

/// Returns text such as `, settled version 3` for a frame's trace line if the latest solved system
/// version is older than the frame's version, and an empty string otherwise.
fn settled_suffix(frame: &Frame, settled: Option<SystemVersion>) -> String {
    match settled.filter(|version| *version < frame.system_version) {
        Some(version) => format!(", settled version {}", version.0),
        None => String::new(),
    }
}

/// Formats a frame on one line, with three significant digits and without `x`.
pub(crate) fn describe(frame: &Frame) -> String {
    let name = frame.body.type_name();
    let sequence = frame.sequence.0;
    let details = match &frame.body {
        FrameBody::SessionOpened(opened) => format!(
            "requested {}, selected {} with {}",
            opened.method_requested, opened.method, opened.preconditioner
        ),
        FrameBody::Prepared(prepared) => prepared.description.clone(),
        FrameBody::IterationUpdate(update) => describe_iteration(frame, update),
        FrameBody::CostsAccepted(accepted) => format!(
            "{} up to version {}: {}, {}",
            counted(accepted.updates, "update", "updates"),
            frame.system_version.0,
            counted(accepted.costs, "cost", "costs"),
            counted(accepted.entries, "entry", "entries")
        ),
        FrameBody::SystemReplaced(replaced) => format!(
            "version {}: {} unknowns, {} nonzeros",
            frame.system_version.0, replaced.unknowns, replaced.nonzeros
        ),
        FrameBody::AgentChanged(changed) => {
            format!("{} {}", changed.node_id, changed.state.as_str())
        }
        FrameBody::MethodChanged(changed) => format!("{} to {}", changed.from, changed.to),
        FrameBody::Restored(restored) => {
            format!("version {} epoch {}", restored.durable_version.0, restored.epoch)
        }
        FrameBody::Durability(changed) => match &changed.detail {
            Some(detail) => detail.clone(),
            None => "durable".to_owned(),
        },
        FrameBody::Estimates(estimates) => {
            counted(estimates.indices.len() as u64, "entry", "entries")
        }
        FrameBody::Alarms(list) => counted(list.alarms.len() as u64, "alarm", "alarms"),
        FrameBody::Outputs(watched) => {
            let outputs = watched.outputs.iter();
            let states =
                outputs.map(|output| format!(" {} {}", output.name, output.state.as_str()));
            format!("version {}:{}", frame.system_version.0, String::from_iter(states))
        }
        FrameBody::Correction(correction) => describe_correction(correction),
        FrameBody::ConvergenceSignal(signal) => format!(
            "residual {:.2e} threshold {:.2e} converged {}{}",
            signal.current_state.residual_norm,
            signal.criteria.residual_threshold,
            signal.converged,
            settled_suffix(frame, signal.settled_version),
        ),
        FrameBody::VerificationResult(result) => format!(
            "verified {} at version {} iteration {}: {} of {} rows, score {:.3}{}",
            result.verified,
            result.checked_version.0,
            result.iteration,
            result.rows_probed,
            result.unknowns,
            result.verification_score,
            if result.escalated { ", escalated" } else { "" },
        ),
        FrameBody::Solution(solution) | FrameBody::Snapshot(solution) => {
            format!("residual {:.2e}", solution.residual_norm)
        }
        FrameBody::Gap(gap) => {
            format!("from {}, continues after {}", gap.from_sequence.0, gap.continues_after.0)
        }
        FrameBody::Heartbeat(heartbeat) => format!("iteration {}", heartbeat.iteration),
        FrameBody::Error { problem: error } => error.detail.clone(),
        FrameBody::End(end) => {
            format!(
                "{} after {}",
                end.reason.as_str(),
                counted(end.iterations, "iteration", "iterations")
            )
        }
    };
    format!("#{sequence} {name}: {details}")
}

fn describe_iteration(frame: &Frame, update: &IterationUpdate) -> String {
    let skipped = match update.skipped {
        0 => String::new(),
        count => format!(", {count} skipped"),
    };
    let settled = update.live.and_then(|live| live.settled).map(|settled| settled.version);
    let settled = settled_suffix(frame, settled);
    format!(
        "iteration {} residual {:.2e}{skipped}{settled}",
        update.iteration, update.residual_norm
    )
}

fn describe_correction(
    CorrectionApplied { cause, action, effect, .. }: &CorrectionApplied,
) -> String {
    let severity =
        cause.severity.map_or_else(String::new, |severity| format!(" with severity {severity:.3}"));
    let norm = match (effect.tracked_residual_norm, effect.residual_norm) {
        (Some(tracked), Some(norm)) => format!("residual {tracked:.2e} to {norm:.2e}, "),
        (None, Some(norm)) => format!("residual {norm:.2e}, "),
        (_, None) => String::new(),
    };
    let weight = effect.damping.map_or_else(String::new, |weight| format!(", damping {weight:.3}"));
    let repaired = match effect.repaired_rows {
        0 => String::new(),
        rows => format!(", {rows} rows repaired"),
    };
    let action = action.as_str();
    let cause = cause.kind.as_str();
    let method = effect.method;
    let preconditioner = effect.preconditioner;
    format!(
        "{action} for {cause}{severity}: {norm}{method} with {preconditioner}{weight}{repaired}"
    )
}

/// Returns a count with the matching form of its noun.
pub(crate) fn counted(count: u64, singular: &str, plural: &str) -> String {
    format!("{count} {}", if count == 1 { singular } else { plural })
}
