//! The order of an agent's reports: an older value never replaces a newer one, and is not lost because
//! another entry has a newer one.

use super::membership::MAX_TRACKED_AGENTS;
use super::{CostReport, InputId, ReportError, Reports, StoredValue};
use crate::ids::SystemVersion;
use crate::lateness::is_late;

/// An agent's most recent timestamped report. Times are in microseconds, by the agent's clock.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct LatestReport {
    pub sent_at: i64,
    pub digest: [u8; 32],
    pub version: SystemVersion,
    /// The latest timestamp of the agent's values that are no longer stored, or
    /// [`StoredValue::NEVER`]. It stands in for each of them.
    pub floor: i64,
}

impl Reports {
    /// Returns the version of the agent's latest report, if `report` repeats it.
    pub(super) fn find_duplicate(&self, report: &CostReport) -> Option<SystemVersion> {
        let latest = self.latest.get(&report.agent)?;
        let is_same = report.sent_at == Some(latest.sent_at) && report.digest() == latest.digest;
        is_same.then_some(latest.version)
    }

    /// Removes those values from `report` for which its agent has sent newer ones, and notes whether it
    /// corrects a clock. `now` is by the node's clock.
    ///
    /// # Errors
    /// [`ReportError::Outdated`] if none is left, or if a late report would withdraw newer values.
    pub(super) fn drop_outdated(
        &self,
        report: &mut CostReport,
        now: i64,
    ) -> Result<(), ReportError> {
        report.corrects_clock = false;
        let Some((latest, sent_at)) = self.latest.get(&report.agent).zip(report.sent_at) else {
            return Ok(());
        };
        let arrives_late = is_late(sent_at, latest.sent_at, now);
        report.corrects_clock = sent_at < latest.sent_at && !arrives_late;

        // Two signed reports with the same timestamp could be replayed to overwrite each other.
        let loses_ties = arrives_late || report.signature.is_some();
        let precedes = |mark: i64| is_late(sent_at, mark, now) || (loses_ties && sent_at == mark);
        if !precedes(latest.sent_at) {
            return Ok(());
        }

        let slot = self.slots.get(&report.agent).map(|slot| slot.index);
        let mark_of = |id: InputId| Some(self.votes.get(&id)?.of(slot?)?.sent_at);
        if !report.withdraws && !precedes(latest.floor) {
            report.retain_values(|id| !mark_of(id).is_some_and(precedes));
            if report.has_values() {
                report.time_to_live = report.time_to_live.filter(|_| !arrives_late);
                return Ok(());
            }
        }
        Err(ReportError::Outdated { latest: latest.sent_at, found: sent_at })
    }

    pub(super) fn record_latest(&mut self, report: &CostReport, version: SystemVersion) {
        let Some(sent_at) = report.sent_at else { return };
        let previous = self.latest.get(&report.agent);
        if previous.is_some_and(|latest| sent_at < latest.sent_at) && !report.corrects_clock {
            return;
        }

        // A floor above a report that is not late is from a clock that has been set back.
        let floor = previous.map_or(StoredValue::NEVER, |latest| latest.floor.min(sent_at));
        let latest = LatestReport { sent_at, digest: report.digest(), version, floor };
        self.latest.insert(report.agent.clone(), latest);

        if self.latest.len() > MAX_TRACKED_AGENTS {
            let departed = self.latest.iter().filter(|(name, _)| !self.slots.contains_key(*name));
            let oldest =
                departed.min_by_key(|(_, latest)| latest.version).map(|(name, _)| name.clone());
            self.latest.retain(|name, _| Some(name) != oldest.as_ref());
        }
    }
}
