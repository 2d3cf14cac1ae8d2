//! A session's most recently published state, from which a subscriber catches up without a replay.

use std::sync::Arc;

use weir_policy::ids::FrameSequence;
use weir_protocol::stream::frame::{Frame, FrameBody, IterationUpdate, Solution, XPartial};
use weir_solver::Accuracy;

/// The latest progress frames of a session, and the `x` of a subscriber that has applied every
/// frame.
#[derive(Default)]
pub(crate) struct LatestState {
    /// `None` while the frames so far do not determine all of `x`.
    x: Option<Arc<Vec<f64>>>,
    labels: Option<Arc<Vec<String>>>,
    update: Option<Arc<Frame>>,
    signal: Option<Arc<Frame>>,
    /// Whether `x` and the system are unchanged since `signal`.
    is_signal_current: bool,
    verification: Option<Arc<Frame>>,
    /// The `solution` frame, until an iteration update supersedes it.
    solution: Option<Arc<Frame>>,
}

impl LatestState {
    /// Applies a published frame. Linear in its entries of `x`, or in n if a queued frame still
    /// shares `x`.
    pub(crate) fn apply(&mut self, frame: &Arc<Frame>) {
        match &frame.body {
            FrameBody::IterationUpdate(update) => {
                self.update = Some(Arc::clone(frame));
                self.solution = None;
                self.apply_changes(&update.x_partial);

                let is_unchanged =
                    update.x_partial.indices.is_empty() && update.x_partial.dense.is_none();
                let signaled_version = self.signal.as_ref().map(|signal| signal.system_version);
                self.is_signal_current &=
                    is_unchanged && signaled_version == Some(frame.system_version);
            }
            FrameBody::Solution(solution) => {
                // A live update may say that it is settled, but precedes the `x` that is sent.
                self.update
                    .take_if(|latest| latest.update().is_some_and(|update| update.live.is_some()));
                self.labels = solution.labels.clone();
                self.x = Some(Arc::clone(&solution.x));
                self.solution = Some(Arc::clone(frame));
            }
            FrameBody::SystemReplaced(_) => *self = Self::default(),
            FrameBody::ConvergenceSignal(signal) => {
                // A live session's first solution supersedes the previews that led to it.
                self.update
                    .take_if(|_| self.solution.is_some() && signal.settled_version.is_some());
                self.signal = Some(Arc::clone(frame));
                self.is_signal_current = true;
            }
            FrameBody::VerificationResult(_) => self.verification = Some(Arc::clone(frame)),
            _ => {}
        }
    }

    /// Returns the published label of each entry of `x`, or nothing.
    pub(crate) fn labels(&self) -> &[String] {
        self.labels.as_ref().map_or(&[], |labels| labels)
    }

    fn apply_changes(&mut self, changes: &XPartial) {
        if let Some(unknowns) = changes.unknowns {
            let labels = Arc::make_mut(self.labels.get_or_insert_default());
            labels.resize(unknowns as usize, String::new());
            for (index, label) in &changes.labels {
                labels[*index as usize].clone_from(label);
            }
        }
        if let Some(dense) = &changes.dense {
            self.x = Some(Arc::clone(dense.x()));
            return;
        }
        if changes.truncated {
            self.x = None;
            return;
        }
        match &mut self.x {
            Some(_) if changes.indices.is_empty() => {}
            Some(x) => changes.apply_to(Arc::make_mut(x)),
            // The first complete update has every entry; see `ChangeTracker`.
            None => self.x = Some(Arc::new(changes.values.clone())),
        }
    }

    /// Returns the frames that give this state to a subscriber that has all frames before `since`.
    /// With `include_x`, a snapshot precedes the iteration update and the signal for its `x`, and
    /// earlier frames are left out.
    pub(crate) fn frames(&self, since: FrameSequence, include_x: bool) -> Vec<Arc<Frame>> {
        let latest = [&self.update, &self.signal, &self.verification, &self.solution];
        let mut frames: Vec<_> = latest.into_iter().flatten().cloned().collect();
        frames.retain(|frame| frame.sequence >= since);
        let needs_snapshot = include_x && self.solution.is_none();
        if needs_snapshot
            && let Some(x) = &self.x
            && let Some(frame) = frames.first()
            && let Some(update) = frame.update()
        {
            // A certified session repeats its state after the signal, with the result of the vote.
            let signal = self
                .signal
                .as_ref()
                .filter(|signal| self.is_signal_current && signal.sequence >= since);
            let start = signal.map_or(frame.sequence, |signal| signal.sequence.min(frame.sequence));

            let [snapshot, update] = split_off_snapshot(frame, update, x, self.labels.clone());
            // The snapshot repeats the number before `start`, so that it sorts before those frames.
            let snapshot = Frame { sequence: FrameSequence(start.0 - 1), ..snapshot };
            frames.retain(|frame| frame.sequence >= start && frame.sequence != update.sequence);
            frames.extend([snapshot, update].map(Arc::new));
        }
        frames
    }
}

/// Returns a snapshot of `x` for the state that `update` describes, and that update without its
/// entries.
fn split_off_snapshot(
    frame: &Frame,
    update: &IterationUpdate,
    x: &Arc<Vec<f64>>,
    labels: Option<Arc<Vec<String>>>,
) -> [Frame; 2] {
    let snapshot = FrameBody::Snapshot(Solution {
        iteration: update.iteration,
        residual_norm: update.residual_norm,
        relative_residual: update.relative_residual,
        residual_is_bound: update.live.is_some_and(|live| live.residual_is_bound),
        converged: update.live.is_some_and(|live| live.converged),
        missed_feed_updates: update.live.is_some_and(|live| live.missed_feed_updates),
        doubtful_inputs: update.live.map_or(0, |live| live.doubtful_inputs),
        unknowns: x.len() as u32,
        indices: None,
        accuracy: update.live.map(|live| Accuracy::from_bound(live.error_bound).into()),
        x: Arc::clone(x),
        labels,
    });
    let largest = update.x_partial.has_limited_preview().then(Vec::new);
    let update =
        IterationUpdate { x_partial: XPartial { largest, ..XPartial::default() }, ..*update };
    [
        Frame { body: snapshot, ..*frame },
        Frame { body: FrameBody::IterationUpdate(Box::new(update)), ..*frame },
    ]
}
