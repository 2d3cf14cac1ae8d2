//! The responses of a server that waits for its store, and so has no node yet.

use std::io;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use actix_http::error::DispatchError;
use actix_http::{HttpService, KeepAlive, Protocol};
use actix_service::{IntoServiceFactory, ServiceFactoryExt, fn_service, map_config};
use actix_web::dev::AppConfig;
use actix_web::middleware::from_fn;
use actix_web::{App, HttpRequest, HttpResponse, ResponseError, web};
use futures_util::FutureExt;
use rustls::server::Acceptor;
use socket2::Socket;
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio_rustls::LazyConfigAcceptor;
use weir_protocol::problem::{Problem, ProblemKind};
use weir_protocol::status::{Health, HealthStatus};
use weir_runtime::clock::Clock;
use weir_runtime::tasks::Spawner;

use crate::api::health;
use crate::error::HttpProblem;
use crate::middleware::final_newline::append_newline_to_json;
use crate::server::listen;
use crate::transport::connection::ConnectionIo;
use crate::transport::listener;
use crate::transport::tls::{TlsAcceptor, Transport};

const MAX_CONNECTIONS: u32 = 256;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Responds on `socket` until `task` completes, and returns its output. `/livez` succeeds, and every
/// other request fails with 503. Must be called inside a running actix system.
///
/// # Errors
/// Fails if another process has started listening on the address.
pub async fn respond_during<T>(
    socket: &Socket,
    tls: Option<Arc<TlsAcceptor>>,
    task: impl Future<Output = T>,
) -> io::Result<T> {
    listen(socket)?;
    let listener = TcpListener::from(socket.try_clone()?);

    let service = move || {
        let app =
            App::new().wrap(from_fn(append_newline_to_json)).default_service(web::to(respond));
        let app = app.into_factory().map_err(|error| error.error_response());
        let http = HttpService::build()
            .keep_alive(KeepAlive::Disabled)
            .finish(map_config(app, |()| AppConfig::default()));

        let tls = tls.clone();
        let accept = move |socket| {
            let tls = tls.clone();
            async move {
                let (transport, protocol) = handshake(socket, tls).await?;
                Ok::<_, DispatchError>((transport, protocol, None))
            }
        };
        fn_service(accept).and_then(http)
    };
    let (stop, stopped) = oneshot::channel::<()>();
    let event_loops = [Spawner::on_current_thread()];
    let closed =
        listener::spawn(listener, &event_loops, MAX_CONNECTIONS, service, stopped.map(drop));

    let output = task.await;
    drop(stop);
    closed.await.map_err(io::Error::other)??;
    Ok(output)
}

async fn handshake(
    socket: TcpStream,
    tls: Option<Arc<TlsAcceptor>>,
) -> io::Result<(Transport, Protocol)> {
    let io = ConnectionIo::new(socket);
    let Some(tls) = tls else { return Ok((Transport::Left(io), Protocol::Http1)) };

    let accept =
        async { tls.accept(LazyConfigAcceptor::new(Acceptor::default(), io).await?).await };
    let accepted = Clock::system().timeout(HANDSHAKE_TIMEOUT, accept).await;
    accepted.ok_or(io::ErrorKind::TimedOut)?
}

async fn respond(request: HttpRequest) -> HttpResponse {
    let path = request.path();
    if path == health::GET_LIVENESS.path {
        return health::livez().await;
    }
    if path == health::GET_HEALTH.path || path == health::GET_ROOT_HEALTH.path {
        let status = HealthStatus::WaitingForStore;
        return health::respond(&Health { status, version: None, node: None });
    }

    let detail = "the server has just started, and is waiting for its store";
    let problem = Problem::new(ProblemKind::StoreUnavailable, detail).with_retry_after(RETRY_AFTER);
    HttpProblem::from(problem).error_response()
}
