//! An HTTP endpoint to which alerts or spans are posted.

use std::time::Duration;

use awc::Client;
use awc::http::Uri;
use bytes::Bytes;
use percent_encoding::percent_decode_str;
use prometheus::IntCounter;

use crate::http_client::{self, Redirects, describe_error};

const TIMEOUT: Duration = Duration::from_secs(5);

/// An `http` or `https` URL. Its user and password, if any, are sent as basic authentication.
#[derive(Clone)]
pub struct Destination {
    /// The URL without credentials.
    url: Uri,
    credentials: Option<(String, String)>,
}

/// Why a URL is not a [`Destination`]. It does not quote the URL, which may contain a password.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidUrl {
    #[error("it must start with http:// or https://")]
    Scheme,
    #[error("it needs a valid host and port, and must not have a query or fragment")]
    Syntax,
}

impl Destination {
    /// Parses `url`, and appends `path` unless the URL already ends with it.
    ///
    /// # Errors
    /// See [`InvalidUrl`].
    pub fn parse(url: &str, path: &str) -> Result<Self, InvalidUrl> {
        let parts = url.split_once("://").filter(|(scheme, _)| ["http", "https"].contains(scheme));
        let (scheme, rest) = parts.ok_or(InvalidUrl::Scheme)?;
        let (authority, base) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let (user_info, host) = authority.rsplit_once('@').unwrap_or(("", authority));

        let base = if path.is_empty() { base } else { base.trim_end_matches('/') };
        let url = format!("{scheme}://{host}{}{path}", base.trim_end_matches(path));
        let url: Uri = url.parse().map_err(|_| InvalidUrl::Syntax)?;

        let name = url.host().unwrap_or_default();
        let has_invalid_port = name != host && url.port().is_none();
        if name.is_empty() || has_invalid_port || rest.contains(['?', '#']) {
            return Err(InvalidUrl::Syntax);
        }

        let decode = |text| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let (user, password) = user_info.split_once(':').unwrap_or((user_info, ""));
        let credentials = (!user_info.is_empty()).then(|| (decode(user), decode(password)));
        Ok(Self { url, credentials })
    }

    /// Returns the URL without its credentials.
    pub fn url(&self) -> &Uri {
        &self.url
    }

    /// Posts `body`. Must run on an actix thread.
    ///
    /// # Errors
    /// Describes the failure, unless the response is a success and arrives within 5 s.
    pub async fn post<'h>(
        &self,
        headers: impl IntoIterator<Item = (&'h str, &'h [u8])>,
        body: Bytes,
    ) -> Result<(), String> {
        thread_local! {
            static CLIENT: Client = http_client::build(TIMEOUT, Redirects::Ignore);
        }
        let mut request = CLIENT.with(|client| client.post(&self.url));
        for header in headers {
            request = request.insert_header(header);
        }
        if let Some((user, password)) = &self.credentials {
            request = request.basic_auth(user, password);
        }

        let response = request.send_body(body).await.map_err(|error| describe_error(&error))?;
        let status = response.status();
        // Reading the body lets the connection be reused.
        let _ = response.timeout(TIMEOUT).body().await;
        if status.is_success() { Ok(()) } else { Err(format!("the response was {status}")) }
    }
}

impl std::fmt::Debug for Destination {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.url.fmt(f)
    }
}

/// The counters of one destination.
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
    pub(crate) fn record(
        &mut self,
        what: &str,
        destination: &Destination,
        result: &Result<(), String>,
    ) {
        let was_failing = self.is_failing;
        let url = destination.url();
        self.is_failing = result.is_err();
        match result {
            Err(error) if !was_failing => tracing::warn!(
                event = "export_failing",
                "cannot send {what} to {url}: {error}; check the URL and the service behind it"
            ),
            Ok(()) if was_failing => {
                tracing::info!(event = "export_recovered", "sending {what} to {url} works again");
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
        assert_eq!(credentials, Some(("me".to_owned(), "p@ss".to_owned())));
    }
}
