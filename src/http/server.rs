//! The HTTP server: its settings, how it is started beside a node, how it drains and stops.

use socket2::{Domain, Socket, Type};
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use actix_http::error::DispatchError;
use actix_http::{ConnectionType, HttpService};
use actix_server::Server;
use actix_service::{IntoServiceFactory, ServiceFactoryExt, fn_service, map_config};
use actix_web::body::{BodySize, EitherBody, MessageBody};
use actix_web::dev::{AppConfig, ServerHandle, ServiceRequest, ServiceResponse};
use actix_web::http::{Method, Version};
use actix_web::middleware::Next;
use actix_web::rt::task::JoinHandle;
use actix_web::web::Data;
use actix_web::{App, Error, middleware};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::sync::{Semaphore, watch};

use crate::http::access::{self, AccessControl, Authenticator, TrustedProxy};
use crate::http::middleware::cors::{self, AllowedOrigins};
use crate::http::middleware::final_newline;
use crate::http::middleware::hosts::{self, AllowedHosts};
use crate::http::middleware::unread_body::{LINGER, TrackedBody, discard_body};
use crate::http::request::body::BodyLimits;
use crate::http::request::decoder::RequestDecoder;
use crate::http::router;
use crate::http::state::AppState;
use crate::http::transport::acceptor::PortAcceptor;
use crate::http::transport::connection::{Connection, CountedBody};
use crate::http::transport::tls::{TlsAcceptor, Transport};
use crate::node::Node;
use crate::runtime::clock::Clock;
use crate::runtime::links::tls::TlsLinks;

/// Connections that may wait to be accepted.
const BACKLOG: i32 = 1_024;

/// Connections that one thread serves at the same time, where as many files may be open.
const MAX_CONNECTIONS_PER_THREAD: u64 = 25_600;
/// Open files that are left to the store and everything else.
const RESERVED_FILE_DESCRIPTORS: u64 = 128;

/// How the server listens and what it takes, with the plan's figures as defaults.
#[derive(Clone)]
pub struct HttpConfig {
    /// Port 0 takes any free one.
    pub bind: SocketAddr,
    /// Threads that serve connections.
    pub threads: usize,
    /// Of one body, as it arrives and as it inflates (plan 4.1).
    pub max_body_bytes: usize,
    /// Of all bodies being read together; and as much again of what they are decoded into.
    pub max_total_body_bytes: usize,
    /// Bodies decoded at the same time; further ones wait.
    pub max_concurrent_decodes: usize,
    /// Bodies that may wait to be decoded.
    pub max_queued_decodes: usize,
    /// A body from which nothing arrives for this long is given up.
    pub body_idle_timeout: Duration,
    /// An idle connection is closed after this long (plan 1.4), and so is a WebSocket whose client sends
    /// nothing, not even the answer to a ping.
    pub keep_alive: Duration,
    /// Sessions that one WebSocket may follow.
    pub max_subscriptions: usize,
    /// How often the client of a WebSocket is asked for a sign of life.
    pub ping_interval: Duration,
    /// Origins whose pages may use the server, beside those of this machine; `*` allows all.
    pub cors_origins: Vec<String>,
    /// Names under which the server answers, beside those of this machine; `*` allows all. With none, a
    /// server that is not on loopback does not check.
    pub allowed_hosts: Vec<String>,
    /// Lets callers in; without one everybody may do everything.
    pub authenticator: Option<Arc<Authenticator>>,
    /// Who may say for whom he asks.
    pub proxies: Vec<TrustedProxy>,
    /// Plain HTTP without.
    pub tls: Option<Arc<TlsAcceptor>>,
    /// Lets other nodes in at the same port.
    pub links: Option<Arc<TlsLinks>>,
}

impl HttpConfig {
    /// The defaults on a machine with this many cores.
    pub fn new(bind: SocketAddr, cores: usize) -> Self {
        Self {
            bind,
            threads: cores.clamp(1, 8),
            max_body_bytes: 50 << 20,
            max_total_body_bytes: 512 << 20,
            max_concurrent_decodes: cores.clamp(1, 4),
            max_queued_decodes: 256,
            body_idle_timeout: Duration::from_secs(30),
            keep_alive: Duration::from_secs(60),
            max_subscriptions: 256,
            ping_interval: Duration::from_secs(15),
            cors_origins: vec![],
            allowed_hosts: vec![],
            authenticator: None,
            proxies: vec![],
            tls: None,
            links: None,
        }
    }
}

/// A server that listens.
#[derive(Debug)]
pub struct RunningServer {
    /// Where it listens; the port is the one it got.
    pub address: SocketAddr,
    node: Node,
    draining: watch::Sender<bool>,
    handle: ServerHandle,
    task: JoinHandle<io::Result<()>>,
}

/// Starts to serve `node`. To be called inside a running actix system; returns as soon as the socket
/// listens.
///
/// # Errors
/// When the address cannot be bound.
pub fn serve(config: &HttpConfig, node: Node) -> io::Result<RunningServer> {
    serve_on_socket(bind(config.bind)?, config, node)
}

/// Takes an address without listening there yet, so that clients are refused until there is somebody to serve them.
///
/// # Errors
/// When it cannot be had.
pub fn bind(address: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    // After a restart connections of the server before may still be closing.
    socket.set_reuse_address(true)?;
    socket.bind(&address.into())?;
    Ok(socket)
}

/// Has connections wait until they are served, and no longer refused. A thousand may come at once.
///
/// # Errors
/// When another server listens there by now.
pub fn listen(socket: &Socket) -> io::Result<()> {
    socket.listen(BACKLOG)
}

/// As [`serve`], at an address that was taken before.
///
/// # Errors
/// When another server listens there by now.
pub fn serve_on_socket(
    socket: Socket,
    config: &HttpConfig,
    node: Node,
) -> io::Result<RunningServer> {
    let clock = Clock::system();
    let limits = BodyLimits {
        max_bytes: config.max_body_bytes,
        idle_timeout: config.body_idle_timeout,
        budget: Arc::new(Semaphore::new(config.max_total_body_bytes.div_ceil(1024))),
        clock: clock.clone(),
    };
    let origins = Data::new(AllowedOrigins { allowlist: config.cors_origins.clone() });
    let hosts = Data::new(AllowedHosts::new(config.bind.ip(), &config.allowed_hosts));
    let decoder = RequestDecoder::new(
        limits,
        config.max_concurrent_decodes,
        config.max_total_body_bytes,
        config.max_queued_decodes,
    );
    let (draining, draining_receiver) = watch::channel(false);
    let control =
        AccessControl::new(node.clone(), config.authenticator.clone(), config.proxies.clone());
    let control = Data::new(control);
    let state = Data::new(AppState {
        decoder,
        clock,
        max_subscriptions: config.max_subscriptions,
        ping_interval: config.ping_interval,
        idle_timeout: config.keep_alive,
        draining: draining_receiver,
    });
    listen(&socket)?;
    let listener = TcpListener::from(socket);
    let address = listener.local_addr()?;
    let server = Server::build()
        .workers(config.threads)
        .max_concurrent_connections(max_connections_per_thread(config.threads))
        .disable_signals()
        .shutdown_timeout(1);
    let (shutdown_signal, keep_alive) = (server.graceful_shutdown_signal(), config.keep_alive);
    let acceptor = Arc::new(PortAcceptor {
        tls: config.tls.clone(),
        links: config.links.clone(),
        node: node.clone(),
    });
    let service = move || {
        let app = App::new()
            .app_data(state.clone())
            .app_data(control.clone())
            .app_data(origins.clone())
            .app_data(hosts.clone())
            .wrap(middleware::from_fn(cors::reject_cross_origin_writes))
            .wrap(middleware::from_fn(access::add_rate_limit_headers))
            .wrap(cors::cors(&origins))
            .wrap(middleware::from_fn(hosts::reject_unknown_hosts))
            .wrap(middleware::from_fn(final_newline::append_newline_to_json))
            .wrap(middleware::from_fn(manage_connection))
            .configure(router::register);
        let app = app.into_factory().map_err(|error| error.error_response());
        let shutdown_signal = shutdown_signal.clone();
        let http = HttpService::build()
            .keep_alive(keep_alive)
            // With the default a client that has gone is noticed only when something is written to it.
            .h1_allow_half_closed(false)
            .graceful_shutdown_signal(move || {
                let shutdown_signal = shutdown_signal.clone();
                async move { shutdown_signal.notified().await }
            })
            .on_connect_ext(|transport: &Transport, extensions| {
                let io = match transport {
                    Transport::Left(io) => io,
                    Transport::Right(encrypted) => encrypted.get_ref().0,
                };
                extensions.insert(io.connection());
            })
            .finish(map_config(app, |()| AppConfig::default()));
        let (clock, acceptor) = (state.clock.clone(), Arc::clone(&acceptor));
        let accept = move |socket| {
            let (clock, acceptor) = (clock.clone(), Arc::clone(&acceptor));
            async move {
                let accepted = clock.timeout(keep_alive, acceptor.accept(socket)).await;
                Ok(accepted.ok_or(DispatchError::SlowRequestTimeout)??)
            }
        };
        fn_service(accept).and_then(http)
    };
    let server = server.listen("weir", listener, service)?.run();
    let handle = server.handle();
    Ok(RunningServer { address, node, draining, handle, task: actix_web::rt::spawn(server) })
}

/// Connections of each thread. Files may be open as many as the system allows to any program that asks, but connections
/// leave some for others.
fn max_connections_per_thread(threads: usize) -> usize {
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
    let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let connections = files.saturating_sub(RESERVED_FILE_DESCRIPTORS) / threads.max(1) as u64;
    connections.clamp(1, MAX_CONNECTIONS_PER_THREAD) as usize
}

/// Ends the connection with answers after which it cannot go on: to HTTP/1.0, which knows no chunks (RFC 9112 §6.1), one
/// without a length; and one to a request whose body nobody reads to its end.
async fn manage_connection<B: MessageBody + 'static>(
    mut request: ServiceRequest,
    next: Next<B>,
) -> Result<ServiceResponse<EitherBody<B, CountedBody>>, Error> {
    let version = request.version();
    // Over HTTP/1.1 there is one at a time.
    let multiplexed = request.conn_data::<Connection>().filter(|_| version >= Version::HTTP_2);
    let request_guard = multiplexed.map(Connection::track_request);
    let may_stream_body = request.method() == Method::POST;
    let body = TrackedBody::wrap(&mut request);
    let mut response = next.call(request).await?;
    let is_close_delimited =
        version < Version::HTTP_11 && response.response().body().size() == BodySize::Stream;
    let status = response.status();
    let is_error = status.is_client_error() || status.is_server_error();
    // Costs are streamed while they are answered.
    let is_body_abandoned = version < Version::HTTP_2
        && body.is_unread()
        && (is_error || !may_stream_body && !status.is_informational());
    let http_request = response.request();
    let connection =
        http_request.conn_data::<Connection>().zip(http_request.app_data::<Data<AppState>>());
    if let Some((connection, state)) = connection.filter(|_| is_body_abandoned) {
        let (connection, clock) = (connection.clone(), state.clock.clone());
        // The client is to see the answer, which is lost to it when its data meets a closed connection.
        actix_web::rt::spawn(async move {
            clock.sleep(LINGER).await;
            connection.shut_down();
        });
    }
    if let Some(state) = http_request.app_data::<Data<AppState>>()
        && version >= Version::HTTP_2
        && is_error
        && body.is_unread()
    {
        discard_body(body, &state.clock);
    }
    if is_close_delimited || is_body_abandoned {
        let head = response.response_mut().head_mut();
        head.no_chunking(is_close_delimited);
        head.set_connection_type(ConnectionType::Close);
    }
    Ok(match request_guard {
        None => response.map_into_left_body(),
        request_guard => response.map_body(|_, body| {
            EitherBody::right(CountedBody { body: body.boxed(), _request: request_guard })
        }),
    })
}

impl RunningServer {
    /// Takes no more sessions, gives every stream its end frame, then stops listening. Meanwhile
    /// `/api/v1/health` answers 503. Tells of how many sessions something could not be kept.
    ///
    /// # Errors
    /// When the server had failed before.
    pub async fn drain(self) -> io::Result<usize> {
        let not_durable = self.node.drain().await;
        // Nobody may be left to be told.
        let _ = self.draining.send(true);
        self.handle.stop(true).await;
        self.task.await.unwrap_or_else(|error| Err(io::Error::other(error)))?;
        Ok(not_durable)
    }
}
