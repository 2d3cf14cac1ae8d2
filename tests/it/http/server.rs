//! Runs a server in the test process, on its own thread and port. In relayed mode it is the relay
//! node of an [`Owner`].

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, Once, mpsc};
use std::thread::JoinHandle;

use weir_http::server::{HttpConfig, bind, serve_on_socket};
use weir_node::{Node, NodeParts};
use weir_runtime::config::NodeConfig;
use weir_runtime::links::tls::TlsLinks;

use crate::http::owner::{Owner, is_relayed};

/// Panic messages from all threads. The server survives most panics, so tests would otherwise miss
/// them.
static PANICS: Mutex<Vec<String>> = Mutex::new(vec![]);

fn install_panic_hook() {
    static INSTALL_HOOK: Once = Once::new();
    INSTALL_HOOK.call_once(|| {
        let hook = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            PANICS.lock().unwrap().push(panic.to_string());
            hook(panic);
        }));
    });
}

/// A running in-process server. Dropping it drains the server, joins its thread and checks that no
/// thread has panicked.
pub struct TestServer {
    pub address: SocketAddr,
    /// Base URL, including the scheme.
    origin: String,
    stop: Option<tokio::sync::oneshot::Sender<()>>,
    /// Server thread, which returns the number of sessions that the node opened.
    thread: Option<JoinHandle<u64>>,
    owner: Option<Owner>,
}

impl TestServer {
    pub fn start() -> Self {
        Self::with_config(|_, _| {})
    }

    /// Starts a server after `configure` has modified the default configuration.
    #[allow(clippy::disallowed_methods, reason = "the test server needs its own thread")]
    pub fn with_config(configure: impl FnOnce(&mut HttpConfig, &mut NodeConfig)) -> Self {
        install_panic_hook();
        let mut http = HttpConfig::new("127.0.0.1:0".parse().unwrap(), 2);
        http.extra_routes = weir_mcp::register;
        let mut node = NodeConfig { event_loops: 2, ..NodeConfig::for_cores(2) };
        configure(&mut http, &mut node);
        let socket = bind(http.bind).unwrap();
        let address = socket.local_addr().unwrap().as_socket().unwrap();
        let owner = is_relayed().then(|| Owner::with_config(&node));
        let storage = owner.as_ref().map(|owner| {
            node.max_running_sessions = 0;
            let links = http.links.insert(Arc::new(TlsLinks::generate()));
            owner.storage(address, http.tls.is_some(), links.key())
        });
        let (started_tx, started_rx) = mpsc::channel();
        let (stop, stopped) = tokio::sync::oneshot::channel();
        let scheme = if http.tls.is_some() { "https" } else { "http" };
        let thread = std::thread::spawn(move || {
            actix::System::new().block_on(async move {
                let links = http.links.clone().map(|links| links as _);
                let node =
                    Node::launch_with(&node, NodeParts { storage, links, ..NodeParts::default() });
                node.restore().await.unwrap();
                let running = serve_on_socket(socket, &http, node.clone()).unwrap();
                started_tx.send(()).unwrap();
                let _ = stopped.await;
                running.drain().await.unwrap();
                node.health().await.unwrap().opened_sessions_total
            })
        });
        started_rx.recv().expect("the server failed to start");
        let origin = format!("{scheme}://{address}");
        Self { address, origin, stop: Some(stop), thread: Some(thread), owner }
    }

    /// Returns the full URL of `path`.
    pub fn url(&self, path: &str) -> String {
        format!("{}{path}", self.origin)
    }

    /// Starts a graceful shutdown without waiting for it to finish.
    pub fn begin_drain(&mut self) {
        let _ = self.stop.take().map(|stop| stop.send(()));
    }
}

impl Drop for TestServer {
    fn drop(&mut self) {
        self.begin_drain();
        if let Some(thread) = self.thread.take() {
            let result = thread.join();
            if !std::thread::panicking() {
                let opened = result.expect("the server thread panicked");
                assert!(
                    self.owner.is_none() || opened == 0,
                    "the relay node must open no sessions, but opened {opened}"
                );
                assert_eq!(*PANICS.lock().unwrap(), Vec::<String>::new());
            }
        }
    }
}
