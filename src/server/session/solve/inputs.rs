//! Keeps clients' edits and agents' reports of inputs apart, and drops the values that are late.

use std::collections::BTreeSet;
use std::time::Duration;

use weir_policy::reports::{CostReport, InputId, MAX_CLOCK_SKEW, ReportError};
use weir_solver::advanced::{InputEdits, NoSuggestions};
use weir_solver::{Id, Input, NetworkError, NetworkField, Update};

use crate::solve::{Solve, UpdateVerdict};

/// The most that a reported value may add to an entry, or make of a weight. It is far below the solver's
/// limit, or one agent could make it reject the reports, withdrawals and expiries of the others.
const MAX_REPORTED_EFFECT: f64 = 1e30;

impl Solve {
    /// Returns `update` with the values in its definitions of existing inputs as assignments, or `None` if
    /// it has none. They are then ordered and recorded like any other.
    pub(super) fn with_redefined_values_set(&self, update: &Update) -> Option<Update> {
        let edits = update.input_edits()?;
        let network = self.solver.network()?;
        let _guard = NoSuggestions::begin();
        let removed = BTreeSet::from_iter(&edits.remove);
        let sets_existing = |input: &Input| {
            input.value.is_some()
                && !removed.contains(&input.name)
                && network.input(&input.name).is_ok()
        };
        if !edits.add.iter().any(sets_existing) {
            return None;
        }

        let mut changed = update.clone();
        let InputEdits { add, set, .. } = changed.input_edits_mut();
        let redefined = add.iter_mut().filter(|input| sets_existing(input));
        let values = redefined.filter_map(|input| Some((input.name.clone(), input.value.take()?)));
        set.splice(..0, values);
        Some(changed)
    }

    /// Returns `update` without the values of inputs that have newer ones, or `None` if it has no such
    /// value. `now` is in microseconds since the Unix epoch.
    pub(super) fn without_late_inputs(
        &self,
        update: &Update,
        now: i64,
    ) -> Result<Option<Update>, UpdateVerdict> {
        let Some(edits) = update.input_edits() else { return Ok(None) };
        let Some(time) = edits.time else { return Ok(None) };
        let skew = Duration::from_micros(time.saturating_sub(now).max(0).cast_unsigned());
        if skew > MAX_CLOCK_SKEW {
            return Err(UpdateVerdict::Report(ReportError::ClockSkew(skew)));
        }

        // A removal discards the timestamp of an input.
        let removed = BTreeSet::from_iter(&edits.remove);
        let is_late = |(name, _): &(String, f64)| {
            self.reports.has_newer_value(name, time, now) && !removed.contains(name)
        };
        Ok(edits.set.iter().any(is_late).then(|| {
            let mut remaining = update.clone();
            remaining.input_edits_mut().set.retain(|value| !is_late(value));
            remaining
        }))
    }

    /// Checks that `update` neither changes nor removes what agents report.
    pub(super) fn check_unreported(&self, update: &Update) -> Result<(), UpdateVerdict> {
        let Some(network) = self.solver.network().filter(|_| self.reports.has_values()) else {
            return self.reports.check_update(update).map_err(UpdateVerdict::Report);
        };
        let _guard = NoSuggestions::begin();
        let removed = update.network_edits().into_iter().flat_map(|edits| edits.removed_nodes());
        for (index, id) in removed.enumerate() {
            if network.unknown(id).is_ok_and(|row| self.reports.is_reported(&InputId::Entry(row))) {
                let error =
                    NetworkError::new("a node whose reports are withdrawn", format!("`{id}`"));
                return Err(UpdateVerdict::Network(
                    error.at(NetworkField::RemoveNodes, index).into(),
                ));
            }
        }
        self.check_inputs_unreported(update).map_err(UpdateVerdict::Report)?;
        self.reports.check_update(&network.index_edits(update)).map_err(UpdateVerdict::Report)
    }

    fn check_inputs_unreported(&self, update: &Update) -> Result<(), ReportError> {
        let Some(edits) = update.input_edits() else { return Ok(()) };
        let mut names = edits.remove.iter().chain(edits.set.iter().map(|(name, _)| name));

        let reported = names.find(|name| self.reports.is_reported(&InputId::named(name)));
        reported.map_or(Ok(()), |name| {
            let agents = self.reports.listed_agents(&InputId::named(name));
            Err(ReportError::ReportedInput { name: name.clone(), agents })
        })
    }

    /// Forgets the votes on the entries that `update` has edited, and on the changed `nodes`. Their
    /// agents have expired, and the entries would otherwise remain doubtful.
    pub(super) fn release_entries(&mut self, update: &Update, nodes: &[u32]) {
        if !matches!(self.reports.votes().keys().next(), Some(InputId::Entry(_))) {
            return;
        }
        let indexed = self.solver.network().map(|network| network.index_edits(update));
        let edits = indexed.as_deref().unwrap_or(update).b();
        let rows = edits.iter().map(|edit| edit.position.row);
        let rows = rows.chain(nodes.iter().map(|&node| node as usize));
        self.outdates_log |= self.reports.release(rows.map(InputId::Entry));
    }

    /// Checks that the inputs of a report exist, and that their values are in range.
    pub(super) fn check_reported_inputs(&self, report: &CostReport) -> Result<(), NetworkError> {
        for (index, (name, value)) in report.inputs.iter().enumerate() {
            let locate = |error: NetworkError| error.at(NetworkField::InputValues, index);
            let Some(network) = self.solver.network() else {
                let expected = "the name of an input (there are none)";
                return Err(locate(NetworkError::new(expected, format!("`{name}`"))));
            };
            let effect = network.check_input(name, *value).map_err(locate)?;
            if effect.max(value.abs()) > MAX_REPORTED_EFFECT {
                let expected = format!(
                    "a magnitude of at most {MAX_REPORTED_EFFECT:e}, also with its coefficients"
                );
                return Err(locate(NetworkError::new(expected, format!("{value:e} for `{name}`"))));
            }
        }
        Ok(())
    }

    /// Fills in the rows of a report's labels, and checks that no row is vacant.
    pub(super) fn locate_report(&self, report: &mut CostReport) -> Result<(), NetworkError> {
        for (place, (row, _)) in report.costs.iter_mut().enumerate() {
            let found = match (self.solver.network(), report.labels.get(&place)) {
                (Some(network), Some(label)) => network.unknown(&label.as_str().into()),
                (None, Some(_)) => {
                    Err(NetworkError::new("an index (there are no labels)", "a label"))
                }
                (Some(network), None) if (*row as usize) < network.order() => {
                    network.unknown(&Id::Index(*row as usize))
                }
                (_, None) => continue,
            };
            *row = found.map_err(|error| error.at(NetworkField::Selection, place))? as u32;
        }
        Ok(())
    }
}
