//! A sender's connection to the NDJSON update stream of a node. Both of its buffers are unlimited, so
//! what the server does not read yet waits on the client's side.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::pin::pin;
use std::rc::Rc;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::JoinHandle;
use weir_http::server::connect_update_stream;
use weir_policy::ids::SessionId;
use weir_runtime::clock::Clock;
use weir_runtime::moment::Moment;

use crate::clients::acknowledgement::ResponseLine;
use crate::cluster::machine::Process;

/// Number of lines that the server gets from one read of the socket.
const MAX_LINES_PER_READ: usize = 256;

/// Dropping it disconnects.
pub(super) struct Connection {
    lines: UnboundedSender<(SessionId, Bytes)>,
    window: Rc<RefCell<WindowGauge>>,
    server: JoinHandle<()>,
}

/// Counts the updates that the server has read and not acknowledged.
#[derive(Default)]
struct WindowGauge {
    pending: usize,
    peak: usize,
    changed_at: Moment,
}

impl WindowGauge {
    /// Applies a change. A count matters only if it lasts until time advances, because the server
    /// reads on before its acknowledgements are counted.
    fn change(&mut self, now: Moment, difference: isize) {
        if now > self.changed_at {
            self.peak = self.peak.max(self.pending);
        }
        self.changed_at = now;
        self.pending = self.pending.saturating_add_signed(difference);
    }
}

impl Connection {
    /// Opens a stream, which runs among the tasks of `process`, and so freezes with it. Also returns the
    /// chunks of the response. Returns `None` if the process has no tasks left.
    pub(super) fn open(
        process: &Process,
        clock: &Clock,
    ) -> Option<(Self, UnboundedReceiver<Bytes>)> {
        let (lines, mut unread) = unbounded_channel();
        let (responses, chunks) = unbounded_channel();
        let window = Rc::<RefCell<WindowGauge>>::default();
        let count = {
            let window = Rc::clone(&window);
            let clock = clock.clone();
            move |difference| window.borrow_mut().change(clock.now(), difference)
        };

        let count_read = count.clone();
        let body = stream::poll_fn(move |context| unread.poll_recv(context));
        let cpu = process.cpu.clone();
        let read = move |lines: Vec<(SessionId, Bytes)>| {
            let cpu = cpu.clone();
            async move {
                let (sessions, lines): (BTreeSet<_>, Vec<_>) = lines.into_iter().unzip();
                cpu.read_updates(lines.len(), sessions.len()).await;
                stream::iter(lines)
            }
        };
        let body = body.ready_chunks(MAX_LINES_PER_READ).then(read).flatten();
        let body = body.inspect(move |_| count_read(1));

        let node = process.node.clone();
        let cpu = process.cpu.clone();
        let clock = clock.clone();
        let server = process.spawn(async move {
            let mut response = pin!(connect_update_stream(node, clock, body));
            while let Some(chunk) = response.next().await {
                count(-(parts(&chunk).count() as isize));
                cpu.write_acknowledgements().await;
                // The client may have disconnected.
                let _ = responses.send(chunk);
            }
        })?;
        Some((Self { lines, window, server }, chunks))
    }

    /// Writes one line, which updates `session`. It is lost if the server has ended the stream.
    pub(super) fn write(&self, session: SessionId, line: String) {
        let _ = self.lines.send((session, Bytes::from(line + "\n")));
    }

    /// Returns the most updates that the server has held at one time.
    pub(super) fn peak_pending(&self) -> usize {
        self.window.borrow().peak
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.server.abort();
    }
}

/// Parses a chunk of the response, which consists of whole lines.
pub(super) fn parse(chunk: &[u8]) -> impl Iterator<Item = ResponseLine> {
    parts(chunk).map(|line| serde_json::from_slice(line).expect("the server follows its protocol"))
}

fn parts(chunk: &[u8]) -> impl Iterator<Item = &[u8]> {
    chunk.split_inclusive(|byte| *byte == b'\n')
}
