//! A further subscriber of a live session. It joins late, reads slowly, and drops its connection at
//! arbitrary frames, so that conflation, snapshots and resumption all contribute to its copy of `x`.

use std::time::Duration;

use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use weir_policy::ids::{FrameSequence, SessionId};
use weir_policy::invariants::Invariant;
use weir_protocol::stream::frame::{Frame, FrameBody};
use weir_runtime::clock::Clock;
use weir_stream::frame_channel::ClientSocket;
use weir_swarm::labels;

use crate::checks::findings::SharedFindings;
use crate::checks::subscriber_copy::{Selection, SubscriberCopy};
use crate::clients::pool::MachinePool;
use crate::trace::Trace;

/// Probability that the connection drops after a frame.
const DROP_PROBABILITY: f64 = 0.03;
/// Probability that the subscriber pauses after a batch of frames.
const PAUSE_PROBABILITY: f64 = 0.05;
/// Longest pause, and longest wait before a subscription.
const MAX_PAUSE: Duration = Duration::from_millis(800);

pub(crate) struct Follower {
    pub label: String,
    pub session: SessionId,
    pub selection: Selection,
    pub rng: ChaCha8Rng,
    pub clock: Clock,
    pub trace: Trace,
    pub machines: MachinePool,
    pub findings: SharedFindings,
}

impl Follower {
    /// Follows the session until this future is dropped.
    pub(crate) async fn run(mut self) {
        let mut copy = SubscriberCopy::new(self.selection);
        let mut from = None;
        loop {
            self.pause().await;
            self.follow(&mut copy, &mut from).await;
        }
    }

    /// Reads one subscription, and leaves the sequence number at which to resume in `from`.
    async fn follow(&mut self, copy: &mut SubscriberCopy, from: &mut Option<FrameSequence>) {
        let process = self.machines.process().await;
        let socket = ClientSocket::default();
        let request = process.node.subscribe(self.session, self.selection.follow(), *from, &socket);
        let request = self.machines.request(
            &process,
            Some(self.session),
            || labels::subscribe(*from),
            request,
        );
        let Some(Ok(mut frames)) = request.await else { return };
        let location = self.machines.location_suffix(&process);
        self.trace.log(self.clock.now(), &self.label, format!("subscribed{location}"));

        while let Some(Some(batch)) =
            self.machines.call(&process, process.next_frames(&mut frames)).await
        {
            for frame in batch.frames() {
                self.machines.trace_frame(&process, frame);
                check_copy(copy, frame, &self.machines, &self.findings, &self.label);
                *from = Some(frame.sequence.next());
                if matches!(frame.body, FrameBody::End(_)) || self.rng.random_bool(DROP_PROBABILITY)
                {
                    return;
                }
            }
            if self.rng.random_bool(PAUSE_PROBABILITY) {
                self.pause().await;
            }
        }
    }

    /// Sleeps for a random time. Short pauses are the most frequent.
    async fn pause(&mut self) {
        self.clock.sleep(MAX_PAUSE.mul_f64(self.rng.random::<f64>().powi(3))).await;
    }
}

/// Applies `frame` to a subscriber's `copy`, and records its comparison with the solver's `x`.
pub(crate) fn check_copy(
    copy: &mut SubscriberCopy,
    frame: &Frame,
    machines: &MachinePool,
    findings: &SharedFindings,
    source: &str,
) {
    let has_published = |digest, versions| {
        machines
            .injectors()
            .any(|injector| injector.has_published(frame.session_id, digest, &versions))
    };
    if let Some(outcome) = copy.apply(frame, has_published) {
        findings.record(&[Invariant::SubscribersAreExact], source, outcome.err());
    }
}
