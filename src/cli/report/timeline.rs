//! The timeline of a report: one lane per node, with the sessions that it owns and what happens to
//! it. Its size is bounded, however long the run. Times are in microseconds.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;
use weir_policy::ids::{NodeId, SessionId};
use weir_runtime::recording::RecordedEvent;
use weir_simulation::scenario::agents_plan::agent_name;
use weir_simulation::scenario::faults::{FaultKind, FaultPlan};
use weir_simulation::trace::details::Activity;

use crate::cli::text::{format_duration, plural};

/// The name of the lane that shows cost storms and false reports.
pub(crate) const CLIENTS_LANE: &str = "clients";

/// Maximum length of each list. Longer ones are thinned out evenly, except for spans.
const MAX_ITEMS: usize = 2_000;
/// Maximum number of sessions whose residuals are drawn.
const MAX_CURVES: usize = 6;
/// Maximum number of faults or restores that the summary lists one by one.
const MAX_LISTED: usize = 4;
/// Number of leading characters by which a generated session ID is shown.
const SHORT_ID_LENGTH: usize = 8;

#[derive(Debug, Default, Serialize)]
pub(crate) struct Timeline {
    lanes: Vec<Lane>,
    /// Time and residual norm of the first sessions' states.
    residuals: BTreeMap<String, Thinned<(f64, f64)>>,
    /// Number of spans of ownership that are not shown.
    omitted_spans: usize,
    /// Events before this time only determine who owns a session.
    #[serde(skip)]
    start: Duration,
    #[serde(skip)]
    names: BTreeMap<SessionId, String>,
}

#[derive(Debug, Default, Serialize)]
struct Lane {
    name: String,
    spans: Vec<Span>,
    faults: Vec<Fault>,
    marks: BTreeMap<MarkKind, Thinned<Mark>>,
    #[serde(skip)]
    owned: BTreeMap<SessionId, Span>,
    #[serde(skip)]
    lies: BTreeMap<FaultKind, usize>,
}

/// A period in which a node owned a session.
#[derive(Debug, Serialize)]
struct Span {
    session: String,
    epoch: u64,
    from: f64,
    to: f64,
    /// Why the period ended, unless it lasts to the end of the report.
    end: Option<String>,
}

#[derive(Debug, Serialize)]
struct Fault {
    kind: FaultKind,
    /// The name of the other node, if the fault affects a single link.
    peer: Option<String>,
    text: String,
    is_byzantine: bool,
    from: f64,
    to: f64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
enum MarkKind {
    Takeover,
    Restore,
    Vote,
    Certificate,
    Lie,
    Notice,
}

#[derive(Debug, Serialize)]
struct Mark {
    at: f64,
    text: String,
}

/// Every k-th of `count` items, where k is the least power of two that leaves [`MAX_ITEMS`].
#[derive(Debug, Serialize)]
pub(crate) struct Thinned<T> {
    items: Vec<T>,
    count: usize,
}

impl<T> Default for Thinned<T> {
    fn default() -> Self {
        Self { items: vec![], count: 0 }
    }
}

impl<T> Thinned<T> {
    pub(crate) fn push(&mut self, item: T) {
        let stride = |count: usize| count.div_ceil(MAX_ITEMS).next_power_of_two();
        if stride(self.count + 1) > stride(self.count) {
            self.items = std::mem::take(&mut self.items).into_iter().step_by(2).collect();
        }
        if self.count.is_multiple_of(stride(self.count + 1)) {
            self.items.push(item);
        }
        self.count += 1;
    }
}

pub(crate) fn microseconds(time: Duration) -> f64 {
    time.as_nanos() as f64 / 1e3
}

impl Timeline {
    /// Creates an empty timeline. `names` override the names under which sessions are acquired.
    pub(crate) fn new(start: Duration, names: BTreeMap<SessionId, String>) -> Self {
        Self { start, names, ..Self::default() }
    }

    /// Adds a lane, and returns its index.
    pub(crate) fn add_lane(&mut self, name: String) -> usize {
        self.lanes.push(Lane { name, ..Lane::default() });
        self.lanes.len() - 1
    }

    pub(crate) fn remove_last_lane(&mut self) {
        self.lanes.pop();
    }

    pub(crate) fn lane_count(&self) -> usize {
        self.lanes.len()
    }

    pub(crate) fn add(&mut self, lane: usize, at: Duration, activity: &Activity) {
        match activity {
            Activity::Event(event) => self.add_event(lane, at, event),
            Activity::Fault(fault) => self.add_fault(lane, at, fault),
            Activity::Lie(kind, text) => {
                *self.lanes[lane].lies.entry(*kind).or_default() += 1;
                self.mark(lane, MarkKind::Lie, at, format!("lied: {} {text}", kind.as_str()));
            }
        }
    }

    fn add_event(&mut self, lane: usize, at: Duration, event: &RecordedEvent) {
        match event {
            RecordedEvent::Acquired { session, name, epoch, is_takeover } => {
                let name = self.begin_span(lane, at, *session, name, *epoch);
                match (epoch, is_takeover) {
                    (0, _) => {}
                    (_, true) => {
                        self.mark(lane, MarkKind::Takeover, at, format!("took over {name}"))
                    }
                    (_, false) => {
                        self.mark(lane, MarkKind::Restore, at, format!("restored {name}"))
                    }
                }
            }
            RecordedEvent::Released { session, reason } => {
                self.release(lane, *session, at, Some(reason));
            }
            RecordedEvent::State { session, residual_norm } => {
                let name = self.name(lane, *session);
                let has_room = self.residuals.len() < MAX_CURVES;
                if at >= self.start && (has_room || self.residuals.contains_key(&name)) {
                    let point = (microseconds(at), *residual_norm);
                    self.residuals.entry(name).or_default().push(point);
                }
            }
            RecordedEvent::Vote { session, version } => {
                let name = self.name(lane, *session);
                let text = format!("confirmed version {} of {name}", version.0);
                self.mark(lane, MarkKind::Vote, at, text);
            }
            RecordedEvent::Certificate { session, version } => {
                let name = self.name(lane, *session);
                let text = format!("certified version {} of {name}", version.0);
                self.mark(lane, MarkKind::Certificate, at, text);
            }
            RecordedEvent::Notice { session, text } => {
                let text = match session {
                    Some(session) => format!("{text} ({})", self.name(lane, *session)),
                    None => text.clone(),
                };
                self.mark(lane, MarkKind::Notice, at, text);
            }
            RecordedEvent::RecordingStarted { .. }
            | RecordedEvent::Latencies { .. }
            | RecordedEvent::Request { .. }
            | RecordedEvent::Dropped { .. }
            | RecordedEvent::RecordingFull
            | RecordedEvent::RecordingStopped => {}
        }
    }

    /// Starts the lane's ownership of a session, and returns the name under which it is shown. A
    /// restored session is first reported as opened, and this replaces that span.
    fn begin_span(
        &mut self,
        lane: usize,
        at: Duration,
        session: SessionId,
        name: &str,
        epoch: u64,
    ) -> String {
        let is_generated = name == session.to_string();
        let name = if is_generated { &name[..SHORT_ID_LENGTH] } else { name };
        let name = self.names.get(&session).map_or(name, String::as_str).to_owned();

        let from = microseconds(at);
        let span = Span { session: name.clone(), epoch, from, to: from, end: None };
        self.lanes[lane].owned.insert(session, span);
        name
    }

    fn add_fault(&mut self, lane: usize, at: Duration, fault: &FaultPlan) {
        let FaultPlan { kind, peer, duration, .. } = *fault;
        let peer = peer.map(|peer| NodeId(peer).to_string());
        let target = match (&peer, &fault.session) {
            _ if kind == FaultKind::FalseReports => format!(" of {}", agent_name(fault.agent())),
            (Some(peer), _) => format!(" toward {peer}"),
            (None, Some(session)) => format!(" for {session}"),
            (None, None) => String::new(),
        };

        let duration = if kind.is_instantaneous() { Duration::ZERO } else { duration.0 };
        let from = microseconds(at);
        let to = microseconds(at + duration);
        let text = format!("{}{target}", kind.as_str());
        let is_byzantine = kind.is_byzantine();
        self.lanes[lane].faults.push(Fault { kind, peer, text, is_byzantine, from, to });

        if matches!(kind, FaultKind::Crash | FaultKind::PowerLoss) {
            // The next process is not frozen.
            let faults = self.lanes[lane].faults.iter_mut();
            for freeze in faults.filter(|fault| fault.kind == FaultKind::Freeze) {
                freeze.to = freeze.to.min(from);
            }
            self.end_lane(lane, at, Some(kind.as_str()));
        }
    }

    /// Ends the ownership of all sessions of a lane.
    pub(crate) fn end_lane(&mut self, lane: usize, at: Duration, reason: Option<&str>) {
        for session in Vec::from_iter(self.lanes[lane].owned.keys().copied()) {
            self.release(lane, session, at, reason);
        }
    }

    fn release(&mut self, lane: usize, session: SessionId, at: Duration, reason: Option<&str>) {
        let Lane { owned, spans, .. } = &mut self.lanes[lane];
        let Some(span) = owned.remove(&session).filter(|_| at >= self.start) else { return };
        if spans.len() < MAX_ITEMS {
            spans.push(Span { to: microseconds(at), end: reason.map(str::to_owned), ..span });
        } else {
            self.omitted_spans += 1;
        }
    }

    fn mark(&mut self, lane: usize, kind: MarkKind, at: Duration, text: String) {
        if at >= self.start {
            self.lanes[lane]
                .marks
                .entry(kind)
                .or_default()
                .push(Mark { at: microseconds(at), text });
        }
    }

    fn name(&self, lane: usize, session: SessionId) -> String {
        let owned = || self.lanes[lane].owned.get(&session).map(|span| &span.session);
        let name = self.names.get(&session).or_else(owned);
        name.cloned().unwrap_or_else(|| session.to_string()[..SHORT_ID_LENGTH].to_owned())
    }

    /// Returns the number of sessions that were opened.
    pub(crate) fn sessions(&self) -> usize {
        let spans = self.lanes.iter().flat_map(|lane| &lane.spans);
        let names = std::collections::BTreeSet::from_iter(spans.map(|span| &span.session));
        names.len() + self.omitted_spans
    }

    /// Returns a sentence each on the faults, the moves of sessions, each Byzantine node and the
    /// certificates, as far as there were any.
    pub(crate) fn summary(&self) -> Vec<String> {
        let lies = self.lanes.iter().filter(|lane| !lane.lies.is_empty()).map(|lane| {
            let kinds =
                lane.lies.iter().map(|(kind, count)| format!("{} ({count})", kind.as_str()));
            let name = &lane.name;
            let count = plural(lane.lies.values().sum(), "time");
            format!("{name} was Byzantine, and lied {count}: {}.", Vec::from_iter(kinds).join(", "))
        });
        let votes = self.count(MarkKind::Vote);
        let certificates = self.count(MarkKind::Certificate);
        let certificates = (votes + certificates > 0).then(|| {
            let votes = plural(votes, "vote");
            let certificates = plural(certificates, "certificate");
            format!("Validators cast {votes} to confirm solutions, which led to {certificates}.")
        });
        let sentences = self.summarize_faults().into_iter().chain(self.summarize_restores());
        sentences.chain(lies).chain(certificates).collect()
    }

    fn summarize_faults(&self) -> Option<String> {
        let faults =
            self.lanes.iter().flat_map(|lane| lane.faults.iter().map(move |fault| (lane, fault)));
        let faults = faults.filter(|(_, fault)| !fault.is_byzantine);
        let items = faults.map(|(lane, fault)| {
            let place = match fault.kind {
                FaultKind::FalseReports => String::new(),
                FaultKind::CostStorm => format!(" from {}", lane.name),
                _ => format!(" on {}", lane.name),
            };
            (fault.from, format!("{}{place}", fault.text))
        });
        let items = Vec::from_iter(items);
        let count = plural(items.len(), "fault");
        let listed = list_earliest(items.len(), items)?;
        Some(format!("The simulator injected {count}: {listed}."))
    }

    fn summarize_restores(&self) -> Option<String> {
        let kinds = [MarkKind::Takeover, MarkKind::Restore];
        let items = self.lanes.iter().flat_map(|lane| {
            let marks = kinds.iter().filter_map(|kind| lane.marks.get(kind));
            marks
                .flat_map(|thinned| &thinned.items)
                .map(|mark| (mark.at, format!("{} {}", lane.name, mark.text)))
        });
        let count: usize = kinds.iter().map(|kind| self.count(*kind)).sum();
        let listed = list_earliest(count, items.collect())?;
        Some(format!("{listed}."))
    }

    fn count(&self, kind: MarkKind) -> usize {
        self.lanes.iter().filter_map(|lane| lane.marks.get(&kind)).map(|marks| marks.count).sum()
    }
}

/// Lists the earliest of `count` items with their times. Returns `None` if there are none.
fn list_earliest(count: usize, mut items: Vec<(f64, String)>) -> Option<String> {
    items.sort_by(|(one_at, _), (other_at, _)| one_at.total_cmp(other_at));
    let timed = items.iter().take(MAX_LISTED).map(|(at, text)| {
        format!("{text} at {}", format_duration(Duration::from_secs_f64(at / 1e6)))
    });
    let rest = (count > MAX_LISTED).then(|| format!("and {} more", count - MAX_LISTED));
    (count > 0).then(|| Vec::from_iter(timed.chain(rest)).join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_list_is_thinned_evenly() {
        for count in [0, 1, MAX_ITEMS, MAX_ITEMS + 1, 4 * MAX_ITEMS, 37 * MAX_ITEMS + 5] {
            let mut list = Thinned::default();
            for item in 0..count {
                list.push(item);
            }
            let stride = list.items.get(1).copied().unwrap_or(1);
            assert_eq!(list.items, Vec::from_iter((0..count).step_by(stride)));
            assert!((count.min(MAX_ITEMS / 2)..=MAX_ITEMS).contains(&list.items.len()));
        }
    }
}
