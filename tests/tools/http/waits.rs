//! Cancelled waits for a certificate do not keep their session alive.

use serde_json::json;

use crate::http::swarm::node::{LONG_LEASE, Node};
use crate::http::swarm::validators::ValidatorDir;
use crate::support::http::systems::IDENTITY;
use crate::support::http::waits::{await_idle_timeout, send_get};
use crate::support::http::websocket::client::Socket;
use crate::support::redis::Redis;

#[test]
fn cancelled_certificate_waits_do_not_prevent_the_idle_timeout() {
    let redis = Redis::start();
    let validators = ValidatorDir::new(1);
    let node = Node::start(&redis, &format!("{LONG_LEASE} --max-idle 2s {}", validators.flags(0)));
    let [by_http, by_socket] = [(); 2].map(|()| {
        // The update makes the system singular, so no certificate ever arrives.
        let session = node.open(&IDENTITY.replace("live", "swarm_enabled"));
        node.add(&session, json!({"matrix_updates": [{"row": 1, "col": 1, "new_value": 0}]}));
        session
    });

    let reader =
        send_get(node.address, &format!("{by_http}/certificate?at_least=1&wait_ms=300000"));
    let mut socket = Socket::open(node.address);
    let id = by_socket.rsplit('/').next();
    socket.send_json(
        &json!({"type": "verify", "session_id": id, "certificate": true, "wait_ms": 300_000}),
    );

    // A newer session times out while the two waits keep their sessions alive.
    await_idle_timeout(node.address, &node.open(IDENTITY));
    for session in [&by_http, &by_socket] {
        assert_eq!(node.get(session).json()["state"], "live");
    }

    drop((reader, socket));
    await_idle_timeout(node.address, &by_http);
    await_idle_timeout(node.address, &by_socket);
}
