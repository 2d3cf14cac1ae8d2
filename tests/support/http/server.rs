//! Runs a server in the test process, on its own thread and port. In relayed mode it is the relay
//! node of an [`Owner`].

use std::net::SocketAddr;
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;

use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use weir_http::server::{HttpConfig, bind, serve_on_socket};
use weir_node::{Node, NodeParts};
use weir_runtime::config::NodeConfig;
use weir_runtime::links::tls::TlsLinks;
use weir_store::SessionLog;

use crate::support::http::owner::{Owner, is_relayed};
use crate::support::system::TestSystem;

/// A running in-process server. Dropping it drains the server, stops its threads and checks that
/// none of them has panicked.
pub(crate) struct TestServer {
    pub address: SocketAddr,
    /// Base URL, including the scheme.
    origin: String,
    /// A message starts the drain. Closing the channel also stops the server's threads.
    stop: Option<UnboundedSender<()>>,
    thread: Option<JoinHandle<Outcome>>,
    owner: Option<Owner>,
}

/// What the server thread returns.
struct Outcome {
    opened_sessions: u64,
    panics: Vec<String>,
}

impl TestServer {
    pub(crate) fn start() -> Self {
        Self::with_config(|_, _| {})
    }

    /// Starts a server after `configure` has modified the default configuration.
    pub(crate) fn with_config(configure: impl FnOnce(&mut HttpConfig, &mut NodeConfig)) -> Self {
        Self::with_storage(None, configure)
    }

    /// Works like [`with_config`](Self::with_config). In relayed mode, `storage` is not used.
    #[allow(clippy::disallowed_methods, reason = "the test server needs its own thread")]
    pub(crate) fn with_storage(
        storage: Option<Box<dyn SessionLog>>,
        configure: impl FnOnce(&mut HttpConfig, &mut NodeConfig),
    ) -> Self {
        let mut http = HttpConfig::new("127.0.0.1:0".parse().unwrap(), 2);
        http.extra_routes = weir_mcp::register;
        let mut node = NodeConfig { event_loops: 2, ..NodeConfig::for_cores(2) };
        configure(&mut http, &mut node);
        let socket = bind(http.bind).unwrap();
        let address = socket.local_addr().unwrap().as_socket().unwrap();

        let owner = is_relayed().then(|| Owner::with_config(&node));
        let shared_storage = owner.as_ref().map(|owner| {
            node.max_running_sessions = 0;
            let links = http.links.insert(Arc::new(TlsLinks::generate()));
            owner.storage(address, http.tls.is_some(), links.key())
        });
        let storage = shared_storage.or(storage);

        let (started_tx, started_rx) = mpsc::channel();
        let (stop, mut stopped) = unbounded_channel();
        let scheme = if http.tls.is_some() { "https" } else { "http" };
        let thread = std::thread::spawn(move || {
            let system = TestSystem::new();
            let panics = system.watch_panics();
            system.block_on(async move {
                let links = http.links.clone().map(|links| links as _);
                let node =
                    Node::launch_with(&node, NodeParts { storage, links, ..NodeParts::default() });
                node.restore().await.unwrap();
                let running = serve_on_socket(socket, &http, node.clone()).unwrap();
                started_tx.send(()).unwrap();
                stopped.recv().await;
                running.drain().await.unwrap();
                let opened_sessions = node.health().await.unwrap().opened_sessions_total;
                while stopped.recv().await.is_some() {}
                Outcome { opened_sessions, panics: panics.messages() }
            })
        });

        started_rx.recv().expect("the server failed to start");
        let origin = format!("{scheme}://{address}");
        Self { address, origin, stop: Some(stop), thread: Some(thread), owner }
    }

    /// Returns the full URL of `path`.
    pub(crate) fn url(&self, path: &str) -> String {
        format!("{}{path}", self.origin)
    }

    /// Starts a graceful shutdown without waiting for it to finish.
    pub(crate) fn begin_drain(&mut self) {
        let _ = self.stop.as_ref().map(|stop| stop.send(()));
    }
}

impl Drop for TestServer {
    fn drop(&mut self) {
        self.stop = None;
        if let Some(thread) = self.thread.take() {
            let result = thread.join();
            if !std::thread::panicking() {
                let Outcome { opened_sessions, panics } =
                    result.expect("the server thread panicked");
                assert!(
                    self.owner.is_none() || opened_sessions == 0,
                    "the relay node must open no sessions, but opened {opened_sessions}"
                );
                assert_eq!(panics, Vec::<String>::new());
            }
        }
    }
}
