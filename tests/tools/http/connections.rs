//! Tests that stalled connections do not block the links of a cluster.

use std::net::TcpStream;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::support::http::client::{get, request};
use crate::support::http::connections::{UPDATE, authenticated, connect, connect_from, stalled};
use crate::support::http::process::{OPERATOR_KEY, Process};
use crate::support::http::systems::IDENTITY;
use crate::support::redis::Redis;

#[test]
fn thousand_stalled_connections_block_no_probe_link_or_client() {
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).unwrap();
    let header = format!("Bearer {OPERATOR_KEY}");
    let headers = [("authorization", header.as_str()), ("content-type", "application/json")];
    // With one address, its own limit applies, and that address is the one of all other clients.
    for addresses in [1, 250] {
        let redis = Redis::start();
        let start = || {
            Process::start_with_shell_prelude(
                &format!("ulimit -n 1024; export WEIR_KEY={OPERATOR_KEY}"),
                &["--store", &redis.address(), "--header-timeout", "60s", "--lease", "10s"],
            )
        };
        let node = start();
        let earlier = authenticated(connect(node.address));
        let source = |index: usize| [127, 0, 0, 1 + (index % addresses) as u8];
        let _stalled: Vec<TcpStream> =
            (0..1_000).map(|index| stalled(connect_from(source(index), node.address))).collect();

        assert_eq!(["/livez", "/health"].map(|path| get(node.address, path).status), [200; 2]);
        authenticated(earlier);
        let opened = request(node.address, "POST /api/v1/sessions", &headers, IDENTITY.as_bytes());
        let session = format!("/api/v1/sessions/{}", opened.json()["session_id"].as_str().unwrap());
        // This node has to open a new link to the owner.
        let relay = start();
        let line = format!("POST {session}/costs");
        let updated = request(relay.address, &line, &headers, UPDATE.as_bytes()).json();
        // A takeover would have started a new epoch, with much higher versions.
        assert_eq!(updated["system_version"], 1, "{updated}");
    }
}
