//! The HTTP client for identity providers, which sends no unencrypted request over a network.
//!
//! The URLs of the access file are checked when it is loaded. Those of a discovery document or a
//! redirect come from the provider, so the client checks each request.

use std::future::{Ready, ready};
use std::io;
use std::time::Duration;

use actix_service::{Service, forward_ready};
use awc::error::SendRequestError;
use awc::middleware::Transform;
use awc::{Client, ConnectRequest, ConnectResponse, Connector};
use futures_util::future::Either;
use weir_protocol::access_file::is_secure_url;
use weir_telemetry::http_client::tls_config;

/// Builds a client that waits at most `timeout` for the headers of a response, and follows redirects.
pub(super) fn build(timeout: Duration) -> Client {
    let connector = Connector::new().rustls_0_23(tls_config());
    // awc follows redirects outside of its middleware, so each of them is checked too.
    Client::builder().connector(connector).timeout(timeout).wrap(RequireSecureUrl).finish()
}

/// Middleware that rejects a request unless its URL meets [`is_secure_url`].
struct RequireSecureUrl;

impl<S> Transform<S, ConnectRequest> for RequireSecureUrl
where
    S: Service<ConnectRequest, Response = ConnectResponse, Error = SendRequestError>,
{
    type Transform = SecureConnector<S>;

    fn new_transform(self, connector: S) -> Self::Transform {
        SecureConnector { connector }
    }
}

struct SecureConnector<S> {
    connector: S,
}

impl<S> Service<ConnectRequest> for SecureConnector<S>
where
    S: Service<ConnectRequest, Response = ConnectResponse, Error = SendRequestError>,
{
    type Response = ConnectResponse;
    type Error = SendRequestError;
    type Future = Either<S::Future, Ready<Result<ConnectResponse, SendRequestError>>>;

    forward_ready!(connector);

    fn call(&self, request: ConnectRequest) -> Self::Future {
        let url = match &request {
            ConnectRequest::Client(head, ..) => head.as_ref().uri.to_string(),
            ConnectRequest::Tunnel(head, _) => head.uri.to_string(),
        };
        if is_secure_url(&url) {
            return Either::Left(self.connector.call(request));
        }
        let reason = format!("the provider refers to {url}, but only localhost may use plain HTTP");
        Either::Right(ready(Err(SendRequestError::Send(io::Error::other(reason)))))
    }
}
