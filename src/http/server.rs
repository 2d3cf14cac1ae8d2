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

use crate::http::access::{self, Authenticator, Door, Proxy};
use crate::http::middleware::cross_origin::{self, AllowedOrigins};
use crate::http::middleware::final_newline;
use crate::http::middleware::hosts::{self, AllowedHosts};
use crate::http::middleware::unread_body::{LINGER, WatchedBody, throw_away};
use crate::http::request::body::BodyLimits;
use crate::http::request::intake::Intake;
use crate::http::router;
use crate::http::shared::Shared;
use crate::http::transport::connection::{Connection, CountedBody};
use crate::http::transport::port::Port;
use crate::http::transport::tls::{Tls, Transport};
use crate::node::Node;
use crate::runtime::clock::Clock;
use crate::runtime::links::tls::TlsLinks;

/// Connections that may wait to be accepted.
const BACKLOG: i32 = 1_024;

/// Connections that one thread serves at the same time, where as many files may be open.
const CONNECTIONS_MAX: u64 = 25_600;
/// Open files that are left to the store and everything else.
const OTHER_FILES: u64 = 128;

/// How the server listens and what it takes, with the plan's figures as defaults.
#[derive(Clone)]
pub struct HttpConfig {
    /// Port 0 takes any free one.
    pub bind: SocketAddr,
    /// Threads that serve connections.
    pub threads: usize,
    /// Of one body, as it arrives and as it inflates (plan 4.1).
    pub body_bytes_max: usize,
    /// Of all bodies being read together; and as much again of what they are decoded into.
    pub bodies_bytes_max: usize,
    /// Bodies decoded at the same time; further ones wait.
    pub decoding_max: usize,
    /// Bodies that may wait to be decoded.
    pub decoding_waiting_max: usize,
    /// A body from which nothing arrives for this long is given up.
    pub body_idle_limit: Duration,
    /// An idle connection is closed after this long (plan 1.4), and so is a WebSocket whose client sends
    /// nothing, not even the answer to a ping.
    pub keep_alive: Duration,
    /// Sessions that one WebSocket may follow.
    pub subscriptions_max: usize,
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
    pub proxies: Vec<Proxy>,
    /// Plain HTTP without.
    pub tls: Option<Arc<Tls>>,
    /// Lets other nodes in at the same port.
    pub links: Option<Arc<TlsLinks>>,
}

impl HttpConfig {
    /// The defaults on a machine with this many cores.
    pub fn new(bind: SocketAddr, cores: usize) -> Self {
        Self {
            bind,
            threads: cores.clamp(1, 8),
            body_bytes_max: 50 << 20,
            bodies_bytes_max: 512 << 20,
            decoding_max: cores.clamp(1, 4),
            decoding_waiting_max: 256,
            body_idle_limit: Duration::from_secs(30),
            keep_alive: Duration::from_secs(60),
            subscriptions_max: 256,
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
pub struct Running {
    /// Where it listens; the port is the one it got.
    pub address: SocketAddr,
    node: Node,
    draining: watch::Sender<bool>,
    handle: ServerHandle,
    serving: JoinHandle<io::Result<()>>,
}

/// Starts to serve `node`. To be called inside a running actix system; returns as soon as the socket
/// listens.
///
/// # Errors
/// When the address cannot be bound.
pub fn serve(config: &HttpConfig, node: Node) -> io::Result<Running> {
    serve_at(bind(config.bind)?, config, node)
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
pub fn serve_at(socket: Socket, config: &HttpConfig, node: Node) -> io::Result<Running> {
    let clock = Clock::system();
    let limits = BodyLimits {
        bytes_max: config.body_bytes_max,
        idle_limit: config.body_idle_limit,
        budget: Arc::new(Semaphore::new(config.bodies_bytes_max.div_ceil(1024))),
        clock: clock.clone(),
    };
    let origins = Data::new(AllowedOrigins { named: config.cors_origins.clone() });
    let hosts = Data::new(AllowedHosts::new(config.bind.ip(), &config.allowed_hosts));
    let intake = Intake::new(
        limits,
        config.decoding_max,
        config.bodies_bytes_max,
        config.decoding_waiting_max,
    );
    let (draining, drained) = watch::channel(false);
    let door = Door::new(node.clone(), config.authenticator.clone(), config.proxies.clone());
    let door = Data::new(door);
    let shared = Data::new(Shared {
        intake,
        clock,
        subscriptions_max: config.subscriptions_max,
        ping_interval: config.ping_interval,
        silence_limit: config.keep_alive,
        draining: drained,
    });
    listen(&socket)?;
    let listener = TcpListener::from(socket);
    let address = listener.local_addr()?;
    let server = Server::build()
        .workers(config.threads)
        .max_concurrent_connections(connections_max(config.threads))
        .disable_signals()
        .shutdown_timeout(1);
    let (stopping, keep_alive) = (server.graceful_shutdown_signal(), config.keep_alive);
    let port =
        Arc::new(Port { tls: config.tls.clone(), links: config.links.clone(), node: node.clone() });
    let service = move || {
        let app = App::new()
            .app_data(shared.clone())
            .app_data(door.clone())
            .app_data(origins.clone())
            .app_data(hosts.clone())
            .wrap(middleware::from_fn(cross_origin::refuse_foreign_changes))
            .wrap(middleware::from_fn(access::tell_quotas))
            .wrap(cross_origin::cors(&origins))
            .wrap(middleware::from_fn(hosts::refuse_unknown_hosts))
            .wrap(middleware::from_fn(final_newline::end_documents))
            .wrap(middleware::from_fn(end_with_connection))
            .configure(router::register);
        let app = app.into_factory().map_err(|error| error.error_response());
        let stopping = stopping.clone();
        let http = HttpService::build()
            .keep_alive(keep_alive)
            // With the default a client that has gone is noticed only when something is written to it.
            .h1_allow_half_closed(false)
            .graceful_shutdown_signal(move || {
                let stopping = stopping.clone();
                async move { stopping.notified().await }
            })
            .on_connect_ext(|transport: &Transport, extensions| {
                let wire = match transport {
                    Transport::Left(wire) => wire,
                    Transport::Right(encrypted) => encrypted.get_ref().0,
                };
                extensions.insert(wire.connection());
            })
            .finish(map_config(app, |()| AppConfig::default()));
        let (clock, port) = (shared.clock.clone(), Arc::clone(&port));
        let accept = move |socket| {
            let (clock, port) = (clock.clone(), Arc::clone(&port));
            async move {
                let begun = clock.within(keep_alive, port.begin(socket)).await;
                Ok(begun.ok_or(DispatchError::SlowRequestTimeout)??)
            }
        };
        fn_service(accept).and_then(http)
    };
    let server = server.listen("weir", listener, service)?.run();
    let handle = server.handle();
    Ok(Running { address, node, draining, handle, serving: actix_web::rt::spawn(server) })
}

/// Connections of each thread. Files may be open as many as the system allows to any program that asks, but connections
/// leave some for others.
fn connections_max(threads: usize) -> usize {
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
    let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let connections = files.saturating_sub(OTHER_FILES) / threads.max(1) as u64;
    connections.clamp(1, CONNECTIONS_MAX) as usize
}

/// Ends the connection with answers after which it cannot go on: to HTTP/1.0, which knows no chunks (RFC 9112 §6.1), one
/// without a length; and one to a request whose body nobody reads to its end.
async fn end_with_connection<B: MessageBody + 'static>(
    mut request: ServiceRequest,
    next: Next<B>,
) -> Result<ServiceResponse<EitherBody<B, CountedBody>>, Error> {
    let version = request.version();
    // Over HTTP/1.1 there is one at a time.
    let several = request.conn_data::<Connection>().filter(|_| version >= Version::HTTP_2);
    let open = several.map(Connection::open_request);
    let may_go_on = request.method() == Method::POST;
    let body = WatchedBody::of(&mut request);
    let mut response = next.call(request).await?;
    let is_endless =
        version < Version::HTTP_11 && response.response().body().size() == BodySize::Stream;
    let status = response.status();
    let is_refused = status.is_client_error() || status.is_server_error();
    // Costs are streamed while they are answered.
    let is_cut = version < Version::HTTP_2
        && body.is_unread()
        && (is_refused || !may_go_on && !status.is_informational());
    let served = response.request();
    let connection = served.conn_data::<Connection>().zip(served.app_data::<Data<Shared>>());
    if let Some((connection, shared)) = connection.filter(|_| is_cut) {
        let (connection, clock) = (connection.clone(), shared.clock.clone());
        // The client is to see the answer, which is lost to it when its data meets a closed connection.
        actix_web::rt::spawn(async move {
            clock.sleep(LINGER).await;
            connection.shut_down();
        });
    }
    if let Some(shared) = served.app_data::<Data<Shared>>()
        && version >= Version::HTTP_2
        && is_refused
        && body.is_unread()
    {
        throw_away(body, &shared.clock);
    }
    if is_endless || is_cut {
        let head = response.response_mut().head_mut();
        head.no_chunking(is_endless);
        head.set_connection_type(ConnectionType::Close);
    }
    Ok(match open {
        None => response.map_into_left_body(),
        open => response.map_body(|_, body| {
            EitherBody::right(CountedBody { body: body.boxed(), _request: open })
        }),
    })
}

impl Running {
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
        self.serving.await.unwrap_or_else(|error| Err(io::Error::other(error)))?;
        Ok(not_durable)
    }
}
