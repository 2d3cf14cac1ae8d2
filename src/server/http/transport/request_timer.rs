//! The timeouts of a connection that has no open request.
//!
//! actix limits only the headers of a connection's first request, and restarts its idle timer at
//! every byte that arrives.

use std::time::Duration;

use weir_runtime::clock::Clock;
use weir_runtime::moment::Moment;

/// How long a connection may wait for its next request.
#[derive(Debug, Clone, Copy)]
pub struct Timeouts {
    /// Limit until the first byte of a request.
    pub idle: Duration,
    /// Limit from the first byte of a request, or of the TLS handshake, to the end of its headers.
    pub header: Duration,
}

/// Counts the open requests of a connection, and tracks its deadline while there are none.
pub(crate) struct RequestTimer {
    clock: Clock,
    timeouts: Timeouts,
    phase: Phase,
    /// Whether the connection uses HTTP/2, whose control frames are no sign of a request.
    is_multiplexed: bool,
}

#[derive(Clone, Copy)]
enum Phase {
    Idle { since: Moment },
    ReadingHeaders { since: Moment },
    Serving { requests: usize },
}

impl RequestTimer {
    pub(crate) fn new(clock: Clock, timeouts: Timeouts) -> Self {
        Self { phase: Phase::Idle { since: clock.now() }, clock, timeouts, is_multiplexed: false }
    }

    pub(crate) fn mark_multiplexed(&mut self) {
        self.is_multiplexed = true;
    }

    pub(crate) fn record_read(&mut self) {
        if matches!(self.phase, Phase::Idle { .. }) && !self.is_multiplexed {
            self.phase = Phase::ReadingHeaders { since: self.clock.now() };
        }
    }

    /// Restarts the idle timeout, because an HTTP/1 request ends when its response is buffered, and
    /// a slow client may take long to read that.
    pub(crate) fn record_write(&mut self) {
        if matches!(self.phase, Phase::Idle { .. }) && !self.is_multiplexed {
            self.phase = Phase::Idle { since: self.clock.now() };
        }
    }

    /// Counts a request whose headers are complete.
    pub(crate) fn begin_request(&mut self) {
        self.phase = Phase::Serving { requests: self.open_requests() + 1 };
    }

    pub(crate) fn open_requests(&self) -> usize {
        match self.phase {
            Phase::Serving { requests } => requests,
            Phase::Idle { .. } | Phase::ReadingHeaders { .. } => 0,
        }
    }

    pub(crate) fn end_request(&mut self) {
        self.phase = match self.phase {
            Phase::Serving { requests } if requests > 1 => {
                Phase::Serving { requests: requests - 1 }
            }
            Phase::Serving { .. } | Phase::Idle { .. } | Phase::ReadingHeaders { .. } => {
                Phase::Idle { since: self.clock.now() }
            }
        };
    }

    /// Returns a time within which the connection cannot time out, whatever happens to it, or
    /// `None` if it has timed out. This spares requests from resetting a timer.
    pub(crate) fn next_check(&self) -> Option<Duration> {
        let Timeouts { idle, header } = self.timeouts;
        let remaining = match self.phase {
            Phase::Idle { since } => idle.saturating_sub(self.clock.now().since(since)),
            Phase::ReadingHeaders { since } => header.saturating_sub(self.clock.now().since(since)),
            Phase::Serving { .. } => Duration::MAX,
        };
        (!remaining.is_zero()).then(|| remaining.min(idle).min(header))
    }
}
