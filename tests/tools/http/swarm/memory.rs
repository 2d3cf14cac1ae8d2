//! Tests how much memory stalled readers use on the node that relays their streams.

use std::io::Write;
use std::net::{SocketAddr, TcpStream};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use rustix::thread::disable_transparent_huge_pages;
use serde_json::json;
use socket2::{Domain, Socket, Type};

use crate::http::swarm::node::{LONG_LEASE, Node};
use crate::support::http::client::Response;
use crate::support::http::process::MemoryPeak;
use crate::support::http::systems::poisson;
use crate::support::redis::Redis;

const STREAMS: u64 = 1_000;
/// Memory limit per relayed stream, as documented in the manual.
const MAX_STREAM_BYTES: u64 = 512 << 10;

#[test]
fn stalled_readers_stay_within_documented_relay_memory() {
    // Huge pages would round up the memory usage. The nodes inherit this setting.
    let _ = disable_transparent_huge_pages(true);
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).unwrap();
    let redis = Redis::start();
    let flags = format!("{LONG_LEASE} --stall-timeout 1h --max-streams 2000");
    let [owner, relay] = [&flags; 2].map(|flags| Node::start(&redis, flags));
    let options = json!({
        "tolerance": 1e-12, "max_iterations": 100_000_000u64, "update_every": 1, "damping": 0.01,
    });
    let session = owner.open(&poisson(30, "jacobi", options));
    assert_eq!(relay.get(&session).status, 200);
    let peak = MemoryPeak::start(relay.process.id());
    let request_line = format!("GET {session}/stream");
    let sockets: Vec<_> = (0..STREAMS)
        .map(|_| send_request(connect_with_small_buffer(relay.address), &request_line))
        .collect();
    let readers: Vec<_> =
        sockets.into_iter().map(|socket| Response::read_from(&request_line, socket)).collect();
    assert!(readers.iter().all(|reader| reader.status == 200));
    assert_eq!(relay.get(&session).json()["subscribers"], STREAMS);

    // All buffers are full once the link carries less than one frame per stalled reader while an
    // extra reader is served.
    loop {
        let forwarded = owner.proxy().forwarded_bytes();
        let reader = Response::read_from(
            &request_line,
            send_request(TcpStream::connect(relay.address).unwrap(), &request_line),
        );
        assert_eq!(reader.frames().take(50).count(), 50);
        let is_full = owner.proxy().forwarded_bytes() - forwarded < 400 * STREAMS;
        let bytes_per_stream = peak.growth() / STREAMS;
        assert!(bytes_per_stream < MAX_STREAM_BYTES, "{bytes_per_stream} bytes per stream");
        if is_full {
            println!(
                "{bytes_per_stream} bytes of memory per stream, after relaying {} bytes per stream",
                forwarded / STREAMS
            );
            break;
        }
    }
}

/// Connects with small socket buffers, so that the connection stalls quickly.
fn connect_with_small_buffer(address: SocketAddr) -> TcpStream {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.set_recv_buffer_size(1 << 10).unwrap();
    // The kernel sizes the sender's buffer according to the segment size.
    socket.set_tcp_mss(536).unwrap();
    socket.connect(&address.into()).unwrap();
    socket.into()
}

/// Sends a request without waiting for the response or setting a read timeout.
fn send_request(mut socket: TcpStream, request_line: &str) -> TcpStream {
    socket
        .write_all(format!("{request_line} HTTP/1.1\r\nhost: localhost\r\n\r\n").as_bytes())
        .unwrap();
    socket
}
