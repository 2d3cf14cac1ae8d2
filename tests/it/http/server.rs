//! A server in process, on a thread and a port of its own. In the second pass it is the front of an [`Owner`].

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, Once, mpsc};
use std::thread::JoinHandle;

use weir::http::server::{HttpConfig, bind, serve_on_socket};
use weir::ids::NodeId;
use weir::node::Node;
use weir::runtime::config::NodeConfig;
use weir::runtime::links::tls::TlsLinks;

use crate::http::owner::{Owner, is_relayed};

/// What panicked, on whatever thread. A server goes on after most panics, and a test would not see them.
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

/// A running server; dropping it drains and joins it, and checks that nothing has panicked.
pub struct TestServer {
    pub address: SocketAddr,
    /// For clients that take one: `http://` or `https://` and where it listens.
    origin: String,
    stop: Option<tokio::sync::oneshot::Sender<()>>,
    /// Tells how many sessions the node has opened.
    thread: Option<JoinHandle<u64>>,
    owner: Option<Owner>,
}

impl TestServer {
    pub fn start() -> Self {
        Self::with_config(|_, _| {})
    }

    /// Starts a server whose defaults `change` has changed.
    #[allow(clippy::disallowed_methods, reason = "a server in a test lives beside its clients")]
    pub fn with_config(configure: impl FnOnce(&mut HttpConfig, &mut NodeConfig)) -> Self {
        install_panic_hook();
        let mut http = HttpConfig::new("127.0.0.1:0".parse().unwrap(), 2);
        let mut node = NodeConfig::for_cores(2);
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
                let node = Node::launch_with(&node, NodeId(0), storage, links, None, None);
                node.restore().await.unwrap();
                let running = serve_on_socket(socket, &http, node.clone()).unwrap();
                started_tx.send(()).unwrap();
                let _ = stopped.await;
                running.drain().await.unwrap();
                node.health().await.unwrap().opened_sessions_total
            })
        });
        started_rx.recv().expect("the server starts");
        let origin = format!("{scheme}://{address}");
        Self { address, origin, stop: Some(stop), thread: Some(thread), owner }
    }

    /// The address of `path`, for clients that take one.
    pub fn url(&self, path: &str) -> String {
        format!("{}{path}", self.origin)
    }

    /// Begins to drain, without waiting for the end.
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
                let opened = result.expect("the server ended well");
                assert!(
                    self.owner.is_none() || opened == 0,
                    "the front has opened {opened} sessions"
                );
                assert_eq!(*PANICS.lock().unwrap(), Vec::<String>::new());
            }
        }
    }
}
