//! The HTTP server: configuration, startup and graceful shutdown.

use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use actix_http::error::DispatchError;
use actix_http::{ConnectionType, HttpService};
use actix_service::{
    IntoServiceFactory, ServiceFactory, ServiceFactoryExt, fn_service, map_config,
};
use actix_web::body::{BodySize, MessageBody};
use actix_web::dev::{AppConfig, ServiceRequest, ServiceResponse};
use actix_web::http::{Method, Version};
use actix_web::middleware::Next;
use actix_web::web::{Bytes, Data, ServiceConfig};
use actix_web::{App, Error, middleware};
use futures_util::Stream;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use socket2::{Domain, Socket, Type};
use tokio::net::TcpStream;
use tokio::sync::{oneshot, watch};
use weir_node::Node;
use weir_runtime::clock::Clock;
use weir_runtime::event::Event;
use weir_runtime::links::tls::TlsLinks;
use weir_runtime::origin::Scope;

use crate::access::local_user::AccountCheck;
use crate::access::origins::AllowedOrigins;
use crate::access::{self, Access, AccessControl, AnonymousClients, Authenticator, TrustedProxy};
use crate::api::costs;
use crate::api::system::MAX_DOWNLOADS;
use crate::middleware::hosts::{self, AllowedHosts};
use crate::middleware::unread_body::{LINGER, TrackedBody, discard_body};
use crate::middleware::{cors, final_newline, observe};
use crate::request::body::BodyLimits;
use crate::request::decoder::DecoderPools;
use crate::request::fair_semaphore::FairSemaphore;
use crate::router;
pub use crate::router::PathAlias;
use crate::state::AppState;
pub use crate::state::RequestDefaults;
use crate::transport::acceptor::PortAcceptor;
use crate::transport::connection::{Connection, CountedBody};
use crate::transport::connection_limits::ConnectionLimits;
use crate::transport::listener;
use crate::transport::request_timer::Timeouts;
use crate::transport::tls::{TlsAcceptor, Transport};
use crate::websocket::in_memory;
pub use crate::websocket::in_memory::{MessageReceiver, MessageSender};

const CERTIFICATE_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Interval at which the access file is checked if no request does so. A node that only serves
/// relayed requests needs this to learn of new quotas.
const ACCESS_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Length of the listen backlog.
const BACKLOG: i32 = 1_024;

/// Maximum number of concurrent connections per event loop, if the file descriptor limit allows it.
const MAX_CONNECTIONS_PER_THREAD: u64 = 51_200;
/// Number of file descriptors reserved for the store and other uses.
const RESERVED_FILE_DESCRIPTORS: u64 = 128;

/// The HTTP server's settings: listen address, request body limits, timeouts, allowed
/// origins and hosts, authentication and TLS.
#[derive(Clone)]
pub struct HttpConfig {
    /// Address to listen on. Port 0 selects a free port.
    pub bind: SocketAddr,
    /// Maximum size of one request body, both as received and after decompression.
    pub max_body_bytes: usize,
    /// Memory budget for all bodies being read. It is also the limit for the factorization of one
    /// query.
    pub max_total_body_bytes: usize,
    /// Maximum number of one tenant's bodies that are decoded concurrently.
    pub max_concurrent_decodes: usize,
    /// Maximum number of bodies that wait to be decoded.
    pub max_queued_decodes: usize,
    /// Time without data after which a request body is rejected.
    pub body_idle_timeout: Duration,
    /// Idle timeout for connections. Also closes a WebSocket whose client sends nothing, not even a
    /// pong.
    pub keep_alive: Duration,
    /// Time from the first byte of a request, or of a TLS handshake, to the end of its headers.
    pub header_timeout: Duration,
    /// Maximum number of connections from one IPv4 address or IPv6 /64 network. Does not apply to
    /// trusted proxies, nor to loopback addresses if authentication is disabled.
    pub max_connections_per_address: usize,
    /// Maximum number of subscriptions per WebSocket.
    pub max_subscriptions: usize,
    /// Interval between WebSocket pings.
    pub ping_interval: Duration,
    /// Origins allowed by CORS, in addition to the server's own and, with authentication, loopback
    /// origins. `*` allows all.
    pub cors_origins: Vec<String>,
    /// Allowed host names, in addition to loopback names. `*` allows all, as does an empty list if
    /// the server is not bound to loopback.
    pub allowed_hosts: Vec<String>,
    /// Checks the credentials and rate limits of requests. `None` disables authentication.
    pub authenticator: Option<Arc<Authenticator>>,
    /// The clients that are served if authentication is disabled.
    pub anonymous_clients: AnonymousClients,
    /// Proxies whose `X-Forwarded-For` header is trusted.
    pub proxies: Vec<TrustedProxy>,
    /// TLS for clients, or `None` for plain HTTP.
    pub tls: Option<Arc<TlsAcceptor>>,
    /// TLS settings for incoming connections from other nodes of the cluster, which use the same
    /// port as HTTP clients.
    pub links: Option<Arc<TlsLinks>>,
    pub defaults: RequestDefaults,
    pub aliases: Vec<PathAlias>,
    /// Adds the routes of a higher layer, such as `/mcp`, behind the same middleware.
    pub extra_routes: fn(&mut ServiceConfig),
}

impl HttpConfig {
    /// Returns the default configuration for a machine with `cores` CPU cores.
    pub fn new(bind: SocketAddr, cores: usize) -> Self {
        Self {
            bind,
            max_body_bytes: 50 << 20,
            max_total_body_bytes: 512 << 20,
            max_concurrent_decodes: cores.clamp(1, 4),
            max_queued_decodes: 256,
            body_idle_timeout: Duration::from_secs(30),
            keep_alive: Duration::from_secs(60),
            header_timeout: Duration::from_secs(10),
            max_connections_per_address: 256,
            max_subscriptions: 256,
            ping_interval: Duration::from_secs(15),
            cors_origins: vec![],
            allowed_hosts: vec![],
            authenticator: None,
            anonymous_clients: AnonymousClients::LocalUser,
            proxies: vec![],
            tls: None,
            links: None,
            defaults: RequestDefaults::default(),
            aliases: vec![],
            extra_routes: |_| {},
        }
    }
}

/// A handle to a running HTTP server.
#[derive(Debug)]
pub struct RunningServer {
    /// The bound address, with the actual port if port 0 was requested.
    pub address: SocketAddr,
    node: Node,
    draining: watch::Sender<bool>,
    task: oneshot::Receiver<io::Result<()>>,
}

/// Starts serving `node`, and returns as soon as the socket is listening. Must be called inside a
/// running actix system.
///
/// # Errors
/// Fails if the address cannot be bound.
pub fn serve(config: &HttpConfig, node: Node) -> io::Result<RunningServer> {
    serve_on_socket(bind(config.bind)?, config, node)
}

/// Binds `address` without listening, so that connections are refused until the server is ready.
///
/// # Errors
/// Fails if the address cannot be bound.
pub fn bind(address: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    // After a restart, connections of the previous process may still be in `TIME_WAIT`.
    socket.set_reuse_address(true)?;
    socket.bind(&address.into())?;
    Ok(socket)
}

/// Starts listening, so that connections queue in the backlog instead of being refused.
///
/// # Errors
/// Fails if another process has started listening on the address since [`bind`].
pub fn listen(socket: &Socket) -> io::Result<()> {
    socket.listen(BACKLOG)
}

/// Starts serving `node` on a socket from [`bind`], and returns as soon as the socket is listening.
/// Must be called inside a running actix system.
///
/// # Errors
/// Fails if another process has started listening on the address since [`bind`].
pub fn serve_on_socket(
    socket: Socket,
    config: &HttpConfig,
    node: Node,
) -> io::Result<RunningServer> {
    let origins = Data::new(AllowedOrigins {
        allowlist: config.cors_origins.clone(),
        includes_loopback: config.authenticator.is_some(),
    });
    let hosts = Data::new(AllowedHosts::new(config.bind.ip(), &config.allowed_hosts));

    let (draining, draining_receiver) = watch::channel(false);
    let control = AccessControl::new(
        node.clone(),
        config.authenticator.clone(),
        config.anonymous_clients,
        config.proxies.clone(),
    );
    let control = Data::new(control);
    let state = Data::new(app_state(config, Clock::system(), draining_receiver));

    listen(&socket)?;
    let listener = TcpListener::from(socket);
    let address = listener.local_addr()?;

    let capacity = max_connections(node.event_loops().len());
    let acceptor = Arc::new(PortAcceptor {
        tls: config.tls.clone(),
        links: config.links.clone(),
        node: node.clone(),
        limits: connection_limits(config, capacity as usize),
        timeouts: Timeouts { idle: config.keep_alive, header: config.header_timeout },
        clock: state.clock.clone(),
    });
    if let Some(tls) = &config.tls {
        actix_rt::spawn(watch_certificate(Arc::clone(tls), node.clone()));
    }
    if let Some(authenticator) = &config.authenticator {
        actix_rt::spawn(watch_access_file(Arc::clone(authenticator), node.clone()));
    }

    let parts = ServiceParts {
        state,
        control,
        origins,
        hosts,
        aliases: config.aliases.clone(),
        extra_routes: config.extra_routes,
        keep_alive: config.keep_alive,
        draining: draining.subscribe(),
        acceptor,
    };
    let service = move || parts.build();
    let stopped = wait_for_drain(draining.subscribe());
    let task = listener::spawn(listener, node.event_loops(), capacity, service, stopped);
    Ok(RunningServer { address, node, draining, task })
}

/// What each event loop needs to build the service for its connections.
#[derive(Clone)]
struct ServiceParts {
    state: Data<AppState>,
    control: Data<AccessControl>,
    origins: Data<AllowedOrigins>,
    hosts: Data<AllowedHosts>,
    aliases: Vec<PathAlias>,
    extra_routes: fn(&mut ServiceConfig),
    keep_alive: Duration,
    draining: watch::Receiver<bool>,
    acceptor: Arc<PortAcceptor>,
}

impl ServiceParts {
    /// Builds the service that accepts a connection and serves its requests.
    fn build(&self) -> impl ServiceFactory<TcpStream, Config = ()> + use<> {
        let app = App::new()
            .app_data(self.state.clone())
            .app_data(self.control.clone())
            .app_data(self.origins.clone())
            .app_data(self.hosts.clone())
            .wrap(middleware::from_fn(cors::reject_cross_origin_writes))
            .wrap(middleware::from_fn(access::add_rate_limit_headers))
            .wrap(cors::cors(&self.origins))
            .wrap(middleware::from_fn(hosts::reject_unknown_hosts))
            .wrap(middleware::from_fn(final_newline::append_newline_to_json))
            .wrap(middleware::from_fn(manage_connection))
            .wrap(middleware::from_fn(observe::observe_request))
            .configure(|config| router::register(config, &self.aliases))
            .configure(self.extra_routes);
        let app = app.into_factory().map_err(|error| error.error_response());

        let draining = self.draining.clone();
        let http = HttpService::build()
            .keep_alive(self.keep_alive)
            // Disabled in favor of `RequestTimer`, which covers every request.
            .client_request_timeout(Duration::ZERO)
            // With half-close allowed (the default), a disconnect is noticed only at the next
            // write.
            .h1_allow_half_closed(false)
            .graceful_shutdown_signal(move || wait_for_drain(draining.clone()))
            .on_connect_ext(|transport: &Transport, extensions| {
                let io = match transport {
                    Transport::Left(io) => io,
                    Transport::Right(encrypted) => encrypted.get_ref().0,
                };
                extensions.insert(io.connection());
                extensions.insert(AccountCheck::default());
            })
            .finish(map_config(app, |()| AppConfig::default()));

        let acceptor = Arc::clone(&self.acceptor);
        let accept = move |socket| {
            let acceptor = Arc::clone(&acceptor);
            async move { acceptor.accept(socket).await.map_err(DispatchError::from) }
        };
        fn_service(accept).and_then(http)
    }
}

/// Resolves when the server begins to drain.
async fn wait_for_drain(mut draining: watch::Receiver<bool>) {
    // Dropping the `RunningServer` leaves the server running.
    if draining.wait_for(|is_draining| *is_draining).await.is_err() {
        std::future::pending().await
    }
}

/// Opens a WebSocket to `node` in memory, with the default limits and all permissions. A
/// `solve_request` or a message above 64 KiB would use another thread, outside virtual time.
pub async fn connect_websocket(
    node: Node,
    clock: Clock,
) -> Option<(MessageSender, MessageReceiver)> {
    let (draining, receiver) = watch::channel(false);
    let config = HttpConfig::new(([127, 0, 0, 1], 0).into(), 1);
    in_memory::connect(node, app_state(&config, clock, receiver), draining).await
}

/// Opens `POST /api/v1/swarm/costs` on `node` in memory, with the default limits and all permissions.
/// Returns the acknowledgements of the NDJSON `lines`. A line above 64 KiB would use another thread,
/// outside virtual time.
pub fn connect_update_stream(
    node: Node,
    clock: Clock,
    lines: impl Stream<Item = Bytes> + 'static,
) -> impl Stream<Item = Bytes> {
    let (_, draining) = watch::channel(false);
    let config = HttpConfig::new(([127, 0, 0, 1], 0).into(), 1);
    let state = Data::new(app_state(&config, clock, draining));
    costs::serve_in_memory(lines, Access::unrestricted(node, state))
}

/// Returns the limits and pools that all requests share.
pub fn app_state(config: &HttpConfig, clock: Clock, draining: watch::Receiver<bool>) -> AppState {
    // Without authentication there is only one tenant.
    let per_tenant = |total: usize| match config.authenticator {
        Some(_) => total.div_ceil(2),
        None => total,
    };

    let body_kib = config.max_body_bytes.div_ceil(1_024);
    let total_kib = config.max_total_body_bytes.div_ceil(1_024);
    let limits = BodyLimits {
        max_bytes: config.max_body_bytes,
        idle_timeout: config.body_idle_timeout,
        budget: Arc::new(FairSemaphore::new(total_kib, per_tenant(total_kib).max(body_kib))),
        clock: clock.clone(),
    };

    let decoder_pools = DecoderPools::new(
        limits,
        config.max_concurrent_decodes,
        config.max_total_body_bytes,
        config.max_queued_decodes,
        per_tenant,
        config.defaults.options.clone(),
    );

    AppState {
        decoder_pools: Arc::new(decoder_pools),
        defaults: config.defaults.clone(),
        clock,
        download_slots: Arc::new(FairSemaphore::new(MAX_DOWNLOADS, per_tenant(MAX_DOWNLOADS))),
        max_subscriptions: config.max_subscriptions,
        ping_interval: config.ping_interval,
        idle_timeout: config.keep_alive,
        draining,
    }
}

/// Periodically reloads the access file, and reports when it becomes invalid or valid again.
async fn watch_access_file(authenticator: Arc<Authenticator>, node: Node) {
    let clock = Clock::system();
    let mut was_suspended = false;
    loop {
        clock.sleep(ACCESS_CHECK_INTERVAL).await;
        let is_suspended = authenticator.is_suspended();
        if is_suspended != was_suspended {
            let event = if is_suspended { Event::AccessSuspended } else { Event::AccessResumed };
            node.record(&Scope::default(), event);
        }
        was_suspended = is_suspended;
    }
}

/// Periodically reports when the TLS certificate expires, which also picks up a replaced one.
async fn watch_certificate(tls: Arc<TlsAcceptor>, node: Node) {
    let clock = Clock::system();
    loop {
        let event = Event::TlsCertificateChecked { expires_at: tls.expires_at() };
        node.record(&Scope::default(), event);
        clock.sleep(CERTIFICATE_CHECK_INTERVAL).await;
    }
}

fn connection_limits(config: &HttpConfig, capacity: usize) -> Arc<ConnectionLimits> {
    let proxies = config.proxies.clone();
    let trusts_loopback = config.authenticator.is_none();
    ConnectionLimits::new(capacity, config.max_connections_per_address, move |peer: IpAddr| {
        (trusts_loopback && peer.to_canonical().is_loopback())
            || proxies.iter().any(|proxy| proxy.contains(peer))
    })
}

/// Raises the soft limit on open files to the hard limit, and returns the connection limit that
/// fits within it.
fn max_connections(threads: usize) -> u32 {
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
    let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let connections = files.saturating_sub(RESERVED_FILE_DESCRIPTORS);
    connections.clamp(1, MAX_CONNECTIONS_PER_THREAD * threads as u64) as u32
}

/// Middleware that counts open requests, drains unread HTTP/2 bodies, and closes HTTP/1
/// connections that cannot be reused. That is the case if the request body was not read to the end,
/// or after a streamed HTTP/1.0 response, which has no chunked encoding (RFC 9112 §6.1).
async fn manage_connection<B: MessageBody + 'static>(
    mut request: ServiceRequest,
    next: Next<B>,
) -> Result<ServiceResponse<CountedBody>, Error> {
    let version = request.version();
    let request_guard =
        request.conn_data::<Connection>().map(|connection| connection.track_request(version));
    let may_stream_body = request.method() == Method::POST;
    let body = TrackedBody::wrap(&mut request);

    // Pipelined requests must not occupy the event loop.
    tokio::task::coop::consume_budget().await;
    let mut response = next.call(request).await?;

    let is_close_delimited =
        version < Version::HTTP_11 && response.response().body().size() == BodySize::Stream;
    let status = response.status();
    let is_error = status.is_client_error() || status.is_server_error();
    // An update stream is still reading its request body when the response starts.
    let may_still_read = !is_error && (may_stream_body || status.is_informational());
    let is_body_abandoned = version < Version::HTTP_2 && body.is_unread() && !may_still_read;

    let http_request = response.request();
    if is_body_abandoned
        && let Some(connection) = http_request.conn_data::<Connection>()
        && let Some(state) = http_request.app_data::<Data<AppState>>()
    {
        let connection = connection.clone();
        let clock = state.clock.clone();
        // Delay the close: data arriving at a closed socket causes a reset, and the client would
        // lose the response.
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
    Ok(response.map_body(|_, body| CountedBody { body: body.boxed(), _request: request_guard }))
}

impl RunningServer {
    /// Shuts down gracefully: rejects new sessions, sends every stream its `end` frame, then stops
    /// listening. Meanwhile `/api/v1/health` returns 503. Returns the number of sessions that could
    /// not be fully persisted.
    ///
    /// # Errors
    /// Returns the server's error if it had already failed.
    pub async fn drain(self) -> io::Result<usize> {
        let not_durable = self.node.drain().await;
        // Sending fails only if no receiver is left.
        let _ = self.draining.send(true);
        self.task.await.unwrap_or_else(|error| Err(io::Error::other(error)))?;
        Ok(not_durable)
    }
}
