//! A server whose free request memory a test controls.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::mpsc;

use tokio::sync::oneshot;
use weir_http::server::{HttpConfig, serve};
use weir_node::{Node, NodeParts};
use weir_policy::request_memory::{Purpose, Reservation, UNCHARGED_BYTES};
use weir_runtime::config::NodeConfig;

use crate::wait::eventually;

const BUDGET: u64 = 1 << 30;
/// What any request may allocate without a reservation, such as its list of errors.
const FIXED_BYTES: u64 = 32 << 10;

/// A request without its body.
#[derive(Clone, Copy)]
pub(crate) struct Head<'a> {
    /// The method and the path template. `{id}` stands for an existing session.
    pub operation: &'a str,
    pub media_type: &'a str,
    pub encoding: &'a str,
}

impl<'a> Head<'a> {
    pub(crate) fn new(operation: &'a str, media_type: &'a str) -> Self {
        Self { operation, media_type, encoding: "identity" }
    }
}

pub(crate) struct Server {
    address: SocketAddr,
    /// The part of the budget that is not free.
    ballast: Reservation,
    /// The requests that were not rejected.
    failures: Vec<String>,
    _stop: oneshot::Sender<()>,
}

impl Server {
    #[allow(clippy::disallowed_methods, reason = "the server needs its own thread")]
    pub(crate) fn start() -> Self {
        let (started, on_start) = mpsc::channel();
        let (stop, stopped) = oneshot::channel();
        let run = async move {
            let config =
                NodeConfig { max_request_memory_bytes: BUDGET, ..NodeConfig::for_cores(1) };
            let node = Node::launch_with(&config, NodeParts::default());
            let ballast = node.reservation(Purpose::Input);
            let running = serve(&HttpConfig::new(([127, 0, 0, 1], 0).into(), 1), node).unwrap();
            started.send((running.address, ballast)).unwrap();

            let _ = stopped.await;
            running.drain().await.unwrap();
        };
        std::thread::spawn(move || actix::System::new().block_on(run));

        let (address, ballast) = on_start.recv().unwrap();
        let server = Self { address, ballast, failures: vec![], _stop: stop };
        let head = Head::new("POST /api/v1/sessions?session_id=a&live=true", "application/json");
        let created = server.send(head, br#"{"matrix": [[1]], "vector": [1]}"#);
        assert!(created.starts_with("HTTP/1.1 201"), "{created}");
        server
    }

    /// Records a failure unless the server reserves at least `allocated` bytes for a request.
    pub(crate) fn check(&mut self, head: Head<'_>, body: &[u8], allocated: u64, description: &str) {
        let free = allocated.saturating_sub(FIXED_BYTES);
        if free <= UNCHARGED_BYTES {
            return;
        }
        eventually("the previous request has released its memory", || {
            self.ballast.resize(BUDGET).ok()
        });
        self.ballast.shrink_to(BUDGET - free);

        let response = self.send(head, body);
        if !response.contains("/problems/insufficient-memory") {
            let Head { operation, media_type, encoding } = head;
            let status = response.lines().next().unwrap_or_default();
            self.failures.push(format!(
                "{operation} ({media_type}, {encoding}) allocates {allocated} bytes, but responds \
                 {status} to {description}"
            ));
        }
    }

    /// Panics if any check has failed.
    #[track_caller]
    pub(crate) fn finish(self) {
        assert!(self.failures.is_empty(), "reserved too little:\n{}", self.failures.join("\n"));
    }

    fn send(&self, head: Head<'_>, body: &[u8]) -> String {
        let Head { operation, media_type, encoding } = head;
        let head = format!(
            "{} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\ncontent-type: {media_type}\r\n\
             content-encoding: {encoding}\r\ncontent-length: {}\r\n\r\n",
            operation.replace("{id}", "a"),
            body.len()
        );
        let mut socket = TcpStream::connect(self.address).unwrap();
        socket.write_all(&[head.as_bytes(), body].concat()).unwrap();

        // A request that is wrongly accepted may open a stream that never ends.
        let mut response = String::new();
        let mut buffer = [0; 4 << 10];
        while !response.contains('}')
            && let Ok(count @ 1..) = socket.read(&mut buffer)
        {
            response += &String::from_utf8_lossy(&buffer[..count]);
        }
        response
    }
}
