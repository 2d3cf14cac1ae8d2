//! The sentences that report the acknowledged data that a simulation has lost.

use weir_simulation::checks::findings::{Findings, LossCount, LossReason};

use crate::cli::text::{format_duration, plural};

/// Returns one sentence for each reason for which a run has lost data.
pub(crate) fn describe_losses(findings: &Findings) -> Vec<String> {
    let counted = findings.lost.iter().map(|(reason, count)| describe_loss(*reason, *count) + ".");

    // A client can also miss a name, or data that returns later.
    let uncounted = findings
        .losses
        .iter()
        .filter(|cause| !findings.lost.contains_key(&LossReason::Store(**cause)))
        .map(|cause| format!("A client missed durable data: {}.", cause.description()));
    counted.chain(uncounted).collect()
}

/// Returns, for example, `Lost 2 acknowledged updates, up to 12.0 ms old: …`.
pub(super) fn describe_loss(reason: LossReason, count: LossCount) -> String {
    let age = format_duration(count.max_age);
    format!("Lost {}, up to {age} old: {}", describe_count(count), reason.description())
}

/// Returns the clause that qualifies the verdict of a run, if it has lost anything.
pub(super) fn summarize_losses(findings: &Findings) -> Option<String> {
    if findings.lost.is_empty() {
        let has_missed = !findings.losses.is_empty();
        return has_missed.then(|| "a client missed durable data".to_owned());
    }
    Some(format!("the run lost {}", describe_count(findings.total_lost())))
}

pub(super) fn describe_count(LossCount { updates, sessions, .. }: LossCount) -> String {
    let parts = [(updates, "acknowledged update"), (sessions, "session")];
    let parts = parts.into_iter().filter(|(count, _)| *count > 0);
    Vec::from_iter(parts.map(|(count, noun)| plural(count, noun))).join(" and ")
}
