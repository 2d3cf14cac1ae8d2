//! Limits the pauses of an NDJSON update stream that a proxy may have stopped forwarding.
//!
//! Once nginx has passed on the response headers of an HTTP/1 request, it never resumes a blocked
//! write of the request body. The connection stays open, so the stall looks like a sender's pause.
//! A write blocks only if the socket buffers are full. After a burst, two kinds of request therefore
//! may not pause for longer than any other request body:
//!
//! - One with a `Content-Length`, of which more is known to be due. That includes every request that
//!   a proxy has buffered whole.
//! - One that is forwarded with `Connection: close`, as by nginx. Full-duplex proxies such as HAProxy
//!   reuse their connections by default, and their streams may pause anywhere.

use std::time::Duration;

use actix_web::HttpRequest;
use actix_web::http::Version;
use actix_web::http::header::CONNECTION;
use weir_protocol::problem::{Problem, ProblemKind};

use crate::access::local_user::check_not_forwarded;
use crate::request::body::content_length;

/// The longest pause within a line behind nginx. Its writes block at an arbitrary byte, whereas
/// senders mostly pause between lines, so this reports most stalls early.
const WITHIN_LINE_TIMEOUT: Duration = Duration::from_secs(5);
/// A burst is this many bytes more than [`STEADY_BYTES_PER_SECOND`] allows. The socket buffers hold
/// more.
const MIN_BURST_BYTES: f64 = 65_536.0;
const STEADY_BYTES_PER_SECOND: f64 = 65_536.0;

/// Decides how long one stream may pause.
#[derive(Debug)]
pub(super) struct PauseLimit {
    between_lines: Duration,
    within_line: Duration,
    /// A leaky bucket of the bytes read.
    burst_bytes: f64,
}

impl PauseLimit {
    /// Returns the limit of `request`, or `None` if it may pause until the stream's idle timeout.
    /// `body_timeout` is the longest pause of other request bodies.
    pub(super) fn for_request(request: &HttpRequest, body_timeout: Duration) -> Option<Self> {
        if request.version() >= Version::HTTP_2 {
            return None;
        }
        let within_line = if resembles_nginx(request) {
            WITHIN_LINE_TIMEOUT
        } else if content_length(request).is_some() {
            body_timeout
        } else {
            return None;
        };
        Some(Self { between_lines: body_timeout, within_line, burst_bytes: 0.0 })
    }

    /// Records that `bytes` of the body have been read, after waiting for them for `waited`.
    pub(super) fn record(&mut self, bytes: usize, waited: Duration) {
        let leaked = STEADY_BYTES_PER_SECOND * waited.as_secs_f64();
        self.burst_bytes = (self.burst_bytes - leaked).max(0.0) + bytes as f64;
    }

    /// Returns the longest pause that may follow, with `buffered_bytes` of an incomplete line.
    /// Returns `None` unless the input so far ends in a burst.
    pub(super) fn timeout(&self, buffered_bytes: usize) -> Option<Duration> {
        let timeout = if buffered_bytes > 0 { self.within_line } else { self.between_lines };
        (self.burst_bytes >= MIN_BURST_BYTES).then_some(timeout)
    }
}

fn resembles_nginx(request: &HttpRequest) -> bool {
    let headers = request.headers();
    // In nginx 1.22, a bare `proxy_pass` adds no forwarding header, but sends HTTP/1.0.
    let is_forwarded =
        check_not_forwarded(headers).is_err() || request.version() == Version::HTTP_10;
    is_forwarded && headers.get(CONNECTION).is_some_and(|value| value == "close")
}

pub(super) fn proxy_stalled(timeout: Duration) -> Problem {
    let detail = format!(
        "the stream has stopped for {} s after a burst, as it does behind a proxy that cannot \
         forward a request during its response; resend the unacknowledged updates",
        timeout.as_secs_f64()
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

    const BODY_TIMEOUT: Duration = Duration::from_secs(30);
    const FORWARDED: (&str, &str) = ("x-forwarded-for", "192.0.2.7");
    const CLOSE: (&str, &str) = ("connection", "close");
    const LENGTH: (&str, &str) = ("content-length", "9000000");

    fn limit(version: Version, headers: &[(&str, &str)]) -> Option<PauseLimit> {
        let mut request = TestRequest::post().version(version);
        for header in headers {
            request = request.insert_header(*header);
        }
        PauseLimit::for_request(&request.to_http_request(), BODY_TIMEOUT)
    }

    #[test]
    fn steady_stream_may_pause_until_it_bursts() {
        let mut limit = limit(Version::HTTP_11, &[FORWARDED, CLOSE]).unwrap();
        for _ in 0..1_000 {
            limit.record(4_096, Duration::from_millis(100));
        }
        assert_eq!(limit.timeout(10), None);

        // A busy server may wait once near the end of a burst.
        limit.record(1 << 20, Duration::ZERO);
        limit.record(100, Duration::from_secs(2));
        assert!(limit.timeout(10).is_some());

        limit.record(100, Duration::from_secs(20));
        assert_eq!(limit.timeout(10), None);
    }

    #[test]
    fn pause_after_a_burst_is_limited_only_with_a_length_or_behind_nginx() {
        let seconds = |version, headers: &[(&str, &str)]| {
            let mut limit = limit(version, headers)?;
            limit.record(1 << 20, Duration::ZERO);
            Some((limit.timeout(10)?.as_secs(), limit.timeout(0)?.as_secs()))
        };
        assert_eq!(seconds(Version::HTTP_11, &[FORWARDED, CLOSE]), Some((5, 30)));
        assert_eq!(seconds(Version::HTTP_10, &[CLOSE, LENGTH]), Some((5, 30)));
        assert_eq!(seconds(Version::HTTP_11, &[LENGTH]), Some((30, 30)));
        assert_eq!(seconds(Version::HTTP_11, &[FORWARDED]), None);
        assert_eq!(seconds(Version::HTTP_11, &[CLOSE]), None);
        assert_eq!(seconds(Version::HTTP_2, &[FORWARDED, LENGTH]), None);
    }
}
