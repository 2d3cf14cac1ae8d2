//! Content negotiation (RFC 9110 §12.5.1).

use actix_web::HttpRequest;
use actix_web::http::header::{ACCEPT, HeaderMap, HeaderName};
use weir_protocol::problem::{Problem, ProblemKind};
use weir_protocol::stream::format::StreamFormat;

use crate::error::HttpProblem;

/// Returns the media type in `offers` that the client prefers. Earlier offers win ties, and the
/// first is the default without `Accept`.
///
/// # Errors
/// 406 if the client accepts none of the offers.
pub fn negotiate(
    request: &HttpRequest,
    offers: &[&'static str],
) -> Result<&'static str, HttpProblem> {
    let accepted = header_list(request.headers(), ACCEPT);
    preferred(accepted.as_deref(), offers).ok_or_else(|| {
        let accept = accepted.unwrap_or_default();
        let accept: String = accept.chars().take(100).collect();
        Problem::new(ProblemKind::NotAcceptable, format!("this endpoint cannot produce `{accept}`"))
            .with_hint(format!("set `Accept` to one of: {}", offers.join(", ")))
            .into()
    })
}

/// Negotiates the stream format, which is `default` unless the client prefers the other.
pub(crate) fn stream_format(
    request: &HttpRequest,
    default: StreamFormat,
) -> Result<StreamFormat, HttpProblem> {
    match negotiate(request, &stream_types(default))? {
        "text/event-stream" => Ok(StreamFormat::Sse),
        _ => Ok(StreamFormat::Ndjson),
    }
}

/// Returns the media types of streams, with that of `default` first.
pub(crate) fn stream_types(default: StreamFormat) -> [&'static str; 2] {
    match default {
        StreamFormat::Sse => ["text/event-stream", "application/x-ndjson"],
        StreamFormat::Ndjson | StreamFormat::Messages => {
            ["application/x-ndjson", "text/event-stream"]
        }
    }
}

/// Joins all values of a list-valued header with commas.
pub(crate) fn header_list(headers: &HeaderMap, name: HeaderName) -> Option<String> {
    let lines: Vec<&str> = headers.get_all(name).filter_map(|line| line.to_str().ok()).collect();
    (!lines.is_empty()).then(|| lines.join(","))
}

/// Returns the offer with the highest quality value in `accept`, or the first offer if `accept` is
/// missing or empty.
pub(crate) fn preferred(accept: Option<&str>, offers: &[&'static str]) -> Option<&'static str> {
    let Some(accept) = accept.filter(|accept| !accept.trim().is_empty()) else {
        return offers.first().copied();
    };
    let mut best: Option<(&'static str, f64)> = None;
    for &offer in offers {
        let quality = quality_value(accept, offer);
        if quality > 0.0 && best.is_none_or(|(_, best)| quality > best) {
            best = Some((offer, quality));
        }
    }
    best.map(|(offer, _)| offer)
}

/// Returns the quality value of the most specific range in `accept` that matches `offer`, or 0 if
/// none matches.
fn quality_value(accept: &str, offer: &str) -> f64 {
    let offered_type = offer.split('/').next().unwrap_or(offer);
    let mut best_specificity = 0;
    let mut best_quality = 0.0;
    for range in accept.split(',') {
        let mut parts = range.split(';').map(str::trim);
        let name = parts.next().unwrap_or_default().to_ascii_lowercase();
        let specificity = match name.split_once('/') {
            _ if name == offer => 3,
            Some((main, "*")) if main == offered_type => 2,
            Some(("*", "*")) => 1,
            None if name == "*" => 1,
            _ => continue,
        };
        let quality = parts
            .find_map(|parameter| parameter.strip_prefix("q=")?.trim().parse::<f64>().ok())
            .unwrap_or(1.0);
        if specificity > best_specificity {
            best_specificity = specificity;
            best_quality = quality;
        }
    }
    best_quality
}

#[cfg(test)]
mod tests {
    use super::preferred;

    fn check(accept: Option<&str>, expected: Option<&str>) {
        let offers = ["application/x-ndjson", "text/event-stream"];
        assert_eq!(preferred(accept, &offers), expected, "{accept:?}");
    }

    #[test]
    fn content_codings_are_negotiated_like_media_types() {
        let offers = ["gzip", "identity"];
        for (accept, expected) in [
            ("deflate, gzip, br, zstd", Some("gzip")),
            ("gzip;q=0.9, identity", Some("identity")),
            ("*", Some("gzip")),
            ("*;q=0.1, identity", Some("identity")),
            ("gzip;q=0.0, *", Some("identity")),
            ("deflate", None),
        ] {
            assert_eq!(preferred(Some(accept), &offers), expected, "{accept}");
        }
    }

    #[test]
    fn most_specific_range_wins_and_ties_go_to_first_offer() {
        check(None, Some("application/x-ndjson"));
        check(Some("*/*"), Some("application/x-ndjson"));
        check(Some("text/event-stream"), Some("text/event-stream"));
        check(Some("text/*, */*;q=0.1"), Some("text/event-stream"));
        check(
            Some("text/event-stream;q=0.5, application/x-ndjson;q=0.4"),
            Some("text/event-stream"),
        );
        check(Some("*/*, application/x-ndjson;q=0"), Some("text/event-stream"));
        check(Some("Application/X-NDJSON"), Some("application/x-ndjson"));
        check(Some("text/html"), None);
        check(Some("application/x-ndjson;q=0"), None);
    }
}
