//! [`Forwarder`]: a subscription into which the subscriber's node inserts frames of its own.

use std::cell::Cell;
use std::future::pending;
use std::sync::Arc;

use weir_policy::ids::{FrameSequence, SessionId, SessionName, SystemVersion};
use weir_protocol::stream::frame::{Frame, FrameBody};
use weir_protocol::stream::published_frames::PublishedFrames;
use weir_runtime::clock::Clock;
use weir_runtime::tasks::race;
use weir_session::error::NodeError;
use weir_stream::frame_channel::{ClientSocket, FrameReceiver, FrameSender, frame_channel};

use crate::Node;

/// The task between a subscription and the socket of its subscriber.
pub(super) struct Forwarder {
    session: SessionId,
    name: SessionName,
    clock: Clock,
    sender: FrameSender,
    /// The first frame of a stream that resumes.
    from: Option<FrameSequence>,
    /// Sequence number of the last forwarded frame.
    last_sequence: Cell<FrameSequence>,
}

impl Node {
    /// Creates the forwarder of a subscription that has requested the frames `from` this one. Also returns
    /// the frames for `socket`.
    pub(super) async fn forwarder(
        &self,
        session: SessionId,
        from: Option<FrameSequence>,
        socket: &ClientSocket,
    ) -> Result<(Forwarder, FrameReceiver), NodeError> {
        let status = Box::pin(self.status(session)).await?;
        // A stream starts over if the session has never issued the number before `from`.
        let from = from.filter(|&from| from <= status.sequence.next());
        // A stream that resumes has already delivered the frame before `from`.
        let last_sequence = from.map_or(0, |FrameSequence(next)| next.saturating_sub(1));

        let (sender, frames) = frame_channel(socket);
        let forwarder = Forwarder {
            session,
            name: status.session_id,
            clock: self.inner.environment.clock.clone(),
            sender,
            from,
            last_sequence: Cell::new(FrameSequence(last_sequence)),
        };
        Ok((forwarder, frames))
    }
}

impl Forwarder {
    /// Returns the first frame of the stream, if it resumes an earlier one.
    pub(super) fn resumes_from(&self) -> Option<FrameSequence> {
        self.from
    }

    /// Forwards `frames` until they end, and shows each to `observe` first. Meanwhile it runs `insert`,
    /// which must not return.
    pub(super) async fn run(
        self,
        mut frames: FrameReceiver,
        observe: impl Fn(&Frame),
        insert: impl AsyncFnOnce(&Self),
    ) {
        let monitor = self.sender.monitor();
        let streaming = async {
            // A new stream starts with `session_opened`, which must precede any inserted frame.
            let has_ended = self.from.is_none() && !self.forward_batch(&mut frames, &observe).await;
            if !has_ended {
                let forwarding = async { while self.forward_batch(&mut frames, &observe).await {} };
                race(insert(&self), forwarding).await;
            }
            drop(self);
            // A draining node waits for the subscription until the socket has written its end.
            pending().await
        };
        race(monitor.closed(), streaming).await;
    }

    /// Forwards the next batch of frames once the socket has taken the previous one. Returns whether
    /// the stream continues.
    async fn forward_batch(&self, frames: &mut FrameReceiver, observe: impl Fn(&Frame)) -> bool {
        self.drained().await;
        let Some(batch) = frames.next().await else { return false };
        for frame in batch.frames() {
            self.last_sequence.set(frame.sequence);
            observe(frame);
        }
        for published in &batch.0 {
            self.sender.send(published);
        }
        !batch.is_last()
    }

    /// Waits until the socket has taken all frames.
    pub(super) async fn drained(&self) {
        self.sender.drained().await;
    }

    /// Sends a frame that repeats the previous sequence number, so that resuming skips nothing.
    pub(super) fn send(&self, system_version: SystemVersion, body: FrameBody) {
        let frame = Frame {
            session_id: self.session,
            name: Some(self.name),
            sequence: self.last_sequence.get(),
            timestamp: self.clock.wall(),
            system_version,
            body,
        };
        self.sender.send(&Arc::new(PublishedFrames::new(vec![Arc::new(frame)])));
    }
}
