//! Detects a proxy that has stopped forwarding an NDJSON update stream.
//!
//! Once nginx has passed on the response headers of an HTTP/1 request, it never resumes a blocked
//! write of the request body. The connection stays open, and nothing in the request names the proxy.
//! What gives it away is that a write blocks only when the socket buffers are full, and at an
//! arbitrary byte: the server reads a burst, which ends within a line.

use std::time::Duration;

use actix_web::HttpRequest;
use actix_web::http::Version;
use weir_protocol::problem::{Problem, ProblemKind};

use crate::access::local_user::check_not_forwarded;

/// Time without input after which a suspect stream is ended.
pub(super) const PROXY_STALL_TIMEOUT: Duration = Duration::from_secs(5);
/// Less than the socket buffers hold. A slow sender whose pipe flushes 4 KiB at a time also pauses
/// within lines, but stays below this.
const MIN_BURST_BYTES: usize = 64 << 10;
/// The time without input that separates two bursts.
const BURST_GAP: Duration = Duration::from_secs(1);

/// Measures the latest burst of a stream that a proxy forwards over HTTP/1.
#[derive(Debug, Default)]
pub(super) struct ProxyStallDetector {
    burst_bytes: usize,
}

impl ProxyStallDetector {
    /// Returns a detector, unless `request` is direct or uses HTTP/2.
    pub(super) fn for_request(request: &HttpRequest) -> Option<Self> {
        // A bare `proxy_pass` adds no header, but sends HTTP/1.0.
        let is_forwarded = request.version() == Version::HTTP_10
            || check_not_forwarded(request.headers()).is_err();
        (is_forwarded && request.version() < Version::HTTP_2).then(Self::default)
    }

    /// Records that `bytes` of the body have been read, after waiting for them for `waited`.
    pub(super) fn record(&mut self, bytes: usize, waited: Duration) {
        if waited >= BURST_GAP {
            self.burst_bytes = 0;
        }
        self.burst_bytes = self.burst_bytes.saturating_add(bytes);
    }

    /// Returns whether silence would now mean a stall, with `buffered_bytes` of an incomplete line.
    pub(super) fn is_suspect(&self, buffered_bytes: usize) -> bool {
        buffered_bytes > 0 && self.burst_bytes >= MIN_BURST_BYTES
    }
}

pub(super) fn proxy_stalled() -> Problem {
    let detail = format!(
        "the stream has stopped within a line for {} s, as it does behind a proxy that cannot \
         forward a request during its response; resend the unacknowledged updates",
        PROXY_STALL_TIMEOUT.as_secs()
    );
    Problem::new(ProblemKind::BodyTimeout, detail).with_hint(
        "let the proxy forward update streams over HTTP/2 (`grpc_pass` in nginx), or send arrays \
         of updates, or use the WebSocket",
    )
}

#[cfg(test)]
mod tests {
    use actix_web::test::TestRequest;

    use super::*;

    #[test]
    fn only_a_burst_that_ends_within_a_line_is_suspect() {
        let mut detector = ProxyStallDetector::default();
        for _ in 0..100 {
            detector.record(4_096, Duration::from_secs(2));
        }
        assert!(!detector.is_suspect(10));

        for _ in 0..100 {
            detector.record(4_096, Duration::ZERO);
        }
        assert!(detector.is_suspect(10));
        assert!(!detector.is_suspect(0));
    }

    #[test]
    fn direct_and_http2_streams_may_pause_anywhere() {
        let is_watched = |version, header| {
            let request = TestRequest::post().version(version).insert_header((header, "192.0.2.7"));
            ProxyStallDetector::for_request(&request.to_http_request()).is_some()
        };
        assert!(is_watched(Version::HTTP_11, "x-forwarded-for"));
        assert!(is_watched(Version::HTTP_10, "host"));
        assert!(!is_watched(Version::HTTP_11, "host"));
        assert!(!is_watched(Version::HTTP_2, "x-forwarded-for"));
    }
}
