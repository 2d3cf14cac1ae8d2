//! The demo's HTTP client. It uses none of the server's protocol types, so it sees only what is on
//! the wire.

use std::net::SocketAddr;

use awc::SendClientRequest;
use awc::error::PayloadError;
use bytes::{Bytes, BytesMut};
use futures_util::StreamExt;
use futures_util::stream::LocalBoxStream;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::cli::demo::DemoError;

pub(crate) struct Client {
    http: awc::Client,
    address: SocketAddr,
}

impl Client {
    pub(crate) fn new(address: SocketAddr) -> Self {
        Self { http: awc::Client::builder().disable_timeout().finish(), address }
    }

    pub(crate) async fn get(&self, path: &str) -> Result<Response, DemoError> {
        Response::receive(self.http.get(self.url(path)).send()).await
    }

    pub(crate) async fn post(
        &self,
        path: &str,
        body: &impl Serialize,
    ) -> Result<Response, DemoError> {
        Response::receive(self.http.post(self.url(path)).send_json(body)).await
    }

    fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.address)
    }
}

/// The body of a successful response, in JSON or NDJSON.
pub(crate) struct Response {
    chunks: LocalBoxStream<'static, Result<Bytes, PayloadError>>,
    unread: BytesMut,
}

impl Response {
    async fn receive(request: SendClientRequest) -> Result<Self, DemoError> {
        let mut response = request.await.map_err(DemoError::server)?;
        if !response.status().is_success() {
            let problem = response.body().await.map_err(DemoError::server)?;
            return Err(DemoError::server(String::from_utf8_lossy(&problem)));
        }
        Ok(Self { chunks: response.boxed_local(), unread: BytesMut::new() })
    }

    /// Parses the whole body.
    pub(crate) async fn json<T: DeserializeOwned>(mut self) -> Result<T, DemoError> {
        while let Some(chunk) = self.chunks.next().await {
            self.unread.extend_from_slice(&chunk.map_err(DemoError::server)?);
        }
        serde_json::from_slice(&self.unread).map_err(DemoError::server)
    }

    /// Waits for the next line, and parses it.
    pub(crate) async fn line<T: DeserializeOwned>(&mut self) -> Result<T, DemoError> {
        loop {
            if let Some(end) = self.unread.iter().position(|&byte| byte == b'\n') {
                let line = self.unread.split_to(end + 1);
                return serde_json::from_slice(&line).map_err(DemoError::server);
            }
            let chunk = self.chunks.next().await;
            let chunk = chunk.ok_or_else(|| DemoError::server("a stream ended early"))?;
            self.unread.extend_from_slice(&chunk.map_err(DemoError::server)?);
        }
    }
}
