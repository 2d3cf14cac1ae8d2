//! An HTTP endpoint to which alerts or spans are posted.

use std::time::Duration;

use awc::Client;
use awc::http::header::{HeaderValue, RETRY_AFTER};
use awc::http::{StatusCode, Uri};
use bytes::Bytes;
use percent_encoding::percent_decode_str;
use prometheus::IntCounter;

use crate::http_client::{self, describe_error};

const TIMEOUT: Duration = Duration::from_secs(5);

/// An `http` or `https` URL. Its user and password, if any, are sent as basic authentication.
#[derive(Clone)]
pub struct Destination {
    /// The URL without credentials.
    url: Uri,
    credentials: Option<Credentials>,
}

/// The credentials of a URL. They do not implement `Debug`, so that the password cannot reach a log.
#[derive(Clone)]
struct Credentials {
    user: String,
    password: String,
}

impl Credentials {
    /// Parses the percent-encoded `user:password` or `user` of a URL. Returns `None` if it is empty.
    fn parse(user_info: &str) -> Option<Self> {
        if user_info.is_empty() {
            return None;
        }

        let decode = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let (user, password) = user_info.split_once(':').unwrap_or((user_info, ""));
        Some(Self { user: decode(user), password: decode(password) })
    }
}

/// Why a URL is not a [`Destination`]. It does not quote the URL, which may contain a password.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidUrl {
    #[error("it must start with http:// or https://")]
    Scheme,
    #[error("it needs a valid host and port, and must not have a query or fragment")]
    Syntax,
}

/// Why a post has failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PostError {
    #[error("{0}")]
    NoResponse(String),
    #[error("the response was {status}")]
    Rejected { status: StatusCode, retry_after: Option<HeaderValue> },
}

impl Destination {
    /// Parses `url`, and appends the `endpoint` path unless the URL already ends with it. With an empty
    /// `endpoint`, the path of the URL is used as it is.
    ///
    /// # Errors
    /// See [`InvalidUrl`].
    pub fn parse(url: &str, endpoint: &str) -> Result<Self, InvalidUrl> {
        // The form is `scheme://[user_info@]host[:port][path]`.
        let (scheme, after_scheme) = url.split_once("://").ok_or(InvalidUrl::Scheme)?;
        if !["http", "https"].contains(&scheme) {
            return Err(InvalidUrl::Scheme);
        }
        let path_start = after_scheme.find('/').unwrap_or(after_scheme.len());
        let (authority, path) = after_scheme.split_at(path_start);
        let (user_info, host_and_port) = authority.rsplit_once('@').unwrap_or(("", authority));

        let prefix = if endpoint.is_empty() {
            path
        } else {
            path.trim_end_matches('/').trim_end_matches(endpoint)
        };
        let url = format!("{scheme}://{host_and_port}{prefix}{endpoint}");
        let url: Uri = url.parse().map_err(|_| InvalidUrl::Syntax)?;

        // `Uri` accepts an invalid port, such as 99999, and then reports that there is none.
        let host = url.host().unwrap_or_default();
        let has_invalid_port = host != host_and_port && url.port().is_none();
        let has_query_or_fragment = after_scheme.contains(['?', '#']);
        if host.is_empty() || has_invalid_port || has_query_or_fragment {
            return Err(InvalidUrl::Syntax);
        }

        Ok(Self { url, credentials: Credentials::parse(user_info) })
    }

    /// Returns the URL without its credentials.
    pub fn url(&self) -> &Uri {
        &self.url
    }

    /// Posts `body`. Must run on an actix thread.
    ///
    /// # Errors
    /// Fails unless the response is a success and arrives within 5 s.
    pub(crate) async fn post<'h>(
        &self,
        headers: impl IntoIterator<Item = (&'h str, &'h [u8])>,
        body: Bytes,
    ) -> Result<(), PostError> {
        thread_local! {
            static CLIENT: Client = http_client::build(TIMEOUT);
        }
        let mut request = CLIENT.with(|client| client.post(&self.url));
        for header in headers {
            request = request.insert_header(header);
        }
        if let Some(Credentials { user, password }) = &self.credentials {
            request = request.basic_auth(user, password);
        }

        let response = request.send_body(body).await;
        let response = response.map_err(|error| PostError::NoResponse(describe_error(&error)))?;
        let status = response.status();
        let retry_after = response.headers().get(RETRY_AFTER).cloned();
        // Reading the body lets the connection be reused.
        let _ = response.timeout(TIMEOUT).body().await;
        if status.is_success() { Ok(()) } else { Err(PostError::Rejected { status, retry_after }) }
    }
}

impl std::fmt::Debug for Destination {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.url.fmt(f)
    }
}

/// The metrics that count the failed deliveries to one destination.
#[derive(Debug, Clone)]
pub(crate) struct Delivery {
    /// Alerts or spans that never arrived.
    pub dropped: IntCounter,
    /// Failed attempts to post.
    pub failures: IntCounter,
}

/// Logs when a destination starts and stops failing.
#[derive(Debug, Default)]
pub(crate) struct OutageLog {
    is_failing: bool,
}

impl OutageLog {
    /// Records the `result` of a post. `payload` names what was sent, such as `alerts`.
    pub(crate) fn record(
        &mut self,
        payload: &str,
        destination: &Destination,
        result: &Result<(), PostError>,
    ) {
        let was_failing = self.is_failing;
        let url = destination.url();
        self.is_failing = result.is_err();
        match result {
            Err(error) if !was_failing => tracing::warn!(
                event = "export_failing",
                "cannot send {payload} to {url}: {error}; check the URL and the service behind it"
            ),
            Ok(()) if was_failing => {
                tracing::info!(
                    event = "export_recovered",
                    "sending {payload} to {url} works again"
                );
            }
            Err(_) | Ok(()) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_get_their_path_once_and_lose_their_credentials() {
        let parse = |url| {
            Destination::parse(url, "/api/v2/alerts").map(|destination| destination.url.to_string())
        };
        for url in ["http://am:9093", "http://am:9093/", "http://u:p@am:9093/api/v2/alerts/"] {
            assert_eq!(parse(url).unwrap(), "http://am:9093/api/v2/alerts");
        }
        assert_eq!(parse("https://[::1]/am").unwrap(), "https://[::1]/am/api/v2/alerts");
        for url in ["", "am:9093", "ftp://am"] {
            assert_eq!(parse(url), Err(InvalidUrl::Scheme), "{url}");
        }
        for url in ["http://", "http://:1", "http://am:99999", "http://a m", "http://am/?k=v"] {
            assert_eq!(parse(url), Err(InvalidUrl::Syntax), "{url}");
        }
        let credentials = Destination::parse("http://me:p%40ss@am", "").unwrap().credentials;
        let Credentials { user, password } = credentials.unwrap();
        assert_eq!(user, "me");
        assert_eq!(password, "p@ss");
    }
}
