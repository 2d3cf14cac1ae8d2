//! The HTTP client of the commands that address a running server. It authenticates with `WEIR_KEY`.

use std::time::Duration;

use awc::http::{Method, StatusCode};
use awc::{Client, ClientRequest, SendClientRequest};
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde_json::Value;
use weir_telemetry::http_client::{self, describe_error};

use crate::cli::key_variable::{self, MalformedKey};

const MAX_JSON_BYTES: usize = 64 << 20;

pub(crate) struct ApiClient {
    client: Client,
    base: String,
    timeout: Duration,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum ApiError {
    #[error("cannot reach {base}: {error}\nhint: start `weir serve`, or pass the server's URL")]
    Unreachable { base: String, error: String },
    #[error("{base} is not a weir server, or one of another version: it responded with {status}")]
    Unexpected { base: String, status: StatusCode },
    #[error(
        "a proxy in front of {base} rejected the request as too large (413)\nhint: raise its limit \
         on request bodies (`client_max_body_size` in nginx), or use the URL of a node"
    )]
    TooLargeForProxy { base: String },
    #[error(
        "a proxy in front of {base} responded with {status}\nhint: check that the server behind it \
         is running, and the proxy's timeouts"
    )]
    Gateway { base: String, status: StatusCode },
    #[error("{0}\nhint: set WEIR_KEY to a suitable key")]
    Denied(String),
    #[error(transparent)]
    MalformedKey(#[from] MalformedKey),
    #[error("{base} responded with {status}: {detail}")]
    Problem { base: String, status: StatusCode, code: String, detail: String, can_retry: bool },
}

impl ApiClient {
    pub(crate) fn new(url: &str, timeout: Duration) -> Self {
        let base = url.trim_end_matches('/').trim_end_matches("/status");
        let base = if base.contains("://") { base.to_owned() } else { format!("http://{base}") };
        Self { client: http_client::build(timeout), base, timeout }
    }

    fn request(&self, method: Method, path: &str) -> Result<ClientRequest, ApiError> {
        // The server may close an idle connection just as the next request is sent.
        let request = self.client.request(method, format!("{}{path}", self.base)).force_close();
        Ok(match key_variable::read()? {
            Some(key) => request.bearer_auth(key),
            None => request,
        })
    }

    pub(crate) async fn get(&self, path: &str, max_bytes: usize) -> Result<Bytes, ApiError> {
        self.read(self.request(Method::GET, path)?.send(), max_bytes).await
    }

    pub(crate) async fn get_json<T: DeserializeOwned>(&self, path: &str) -> Result<T, ApiError> {
        self.parse(StatusCode::OK, &self.get(path, MAX_JSON_BYTES).await?)
    }

    pub(crate) async fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        media_type: &str,
        body: Bytes,
    ) -> Result<T, ApiError> {
        let request = self.request(Method::POST, path)?.content_type(media_type);
        self.parse(StatusCode::OK, &self.read(request.send_body(body), MAX_JSON_BYTES).await?)
    }

    async fn read(&self, request: SendClientRequest, max_bytes: usize) -> Result<Bytes, ApiError> {
        let unreachable = |error| ApiError::Unreachable { base: self.base.clone(), error };
        let response = request.await.map_err(|error| unreachable(describe_error(&error)))?;
        let status = response.status();
        let can_retry = response.headers().contains_key("retry-after");
        let body = response.timeout(self.timeout).body().limit(max_bytes).await;
        let body = body.map_err(|error| unreachable(error.to_string()))?;
        if status.is_success() {
            return Ok(body);
        }
        let problem: Value = self.parse(status, &body)?;
        if !problem["type"].as_str().is_some_and(|uri| uri.starts_with("/problems/")) {
            return Err(self.foreign_response(status));
        }

        let field = |name: &str| problem[name].as_str().unwrap_or_default();
        let code = field("type").replace("/problems/", "");
        let detail = field("detail").to_owned();
        let detail = match field("hint") {
            hint if hint.is_empty() || matches!(status.as_u16(), 401 | 403 | 404) => detail,
            hint => format!("{detail}; {hint}"),
        };
        Err(match status.as_u16() {
            401 | 403 => ApiError::Denied(detail),
            _ => ApiError::Problem { base: self.base.clone(), status, code, detail, can_retry },
        })
    }

    fn parse<T: DeserializeOwned>(&self, status: StatusCode, body: &[u8]) -> Result<T, ApiError> {
        serde_json::from_slice(body).map_err(|_| self.foreign_response(status))
    }

    /// Explains a response that does not come from weir.
    fn foreign_response(&self, status: StatusCode) -> ApiError {
        let base = self.base.clone();
        match status.as_u16() {
            413 => ApiError::TooLargeForProxy { base },
            502..=504 => ApiError::Gateway { base, status },
            _ => ApiError::Unexpected { base, status },
        }
    }
}
