//! Checks the fidelity of simulated links: the same workload must produce the same frames over
//! simulated and real links.

use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use weir_http::server::{HttpConfig, RunningServer, bind, serve_on_socket};
use weir_node::{NewSession, Node, NodeParts, OpenedSession};
use weir_policy::ids::{FrameSequence, SessionId};
use weir_policy::publish_interval::UpdateEvery;
use weir_protocol::stream::follow::Follow;
use weir_protocol::stream::ndjson::write_frame;
use weir_runtime::config::NodeConfig;
use weir_runtime::links::tls::TlsLinks;
use weir_runtime::storage::redis::{NodeIdentity, RedisStorage};
use weir_simulation::runner;
use weir_simulation::scenario::Scenario;
use weir_solver::{MethodName, gallery};
use weir_stream::frame_channel::{ClientSocket, FrameReceiver};

use crate::support::live_sessions::{accepted, add_cost, live_session};
use crate::support::redis::Redis;
use crate::support::simulation::HEARTBEATS;

const HOUR: Duration = Duration::from_secs(3_600);

/// Opens sessions on the first node, subscribes and sends updates through the second, and returns
/// the received frames.
async fn run_workload(nodes: Vec<Node>) -> Vec<Value> {
    let owner = &nodes[0];
    let relay = &nodes[1];
    [stream_solve(owner, relay).await, update_costs(owner, relay).await].concat()
}

fn new_session(method: MethodName) -> NewSession {
    let mut request = live_session(gallery::resistor_grid(4, 1).unwrap(), method);
    // The frequency of verification depends on measured time.
    request.stream.verification_enabled = false;
    request
}

async fn subscribe(node: &Node, session: SessionId) -> FrameReceiver {
    node.subscribe(session, Follow::All, Some(FrameSequence(1)), &ClientSocket::default())
        .await
        .unwrap()
}

/// Returns every frame of a one-shot solve. Subscribes only after the solve has ended, so that no
/// frame is conflated.
async fn stream_solve(owner: &Node, relay: &Node) -> Vec<Value> {
    let mut request = new_session("cg".parse().unwrap());
    request.stream.live = false;
    request.stream.update_every = UpdateEvery::Every(NonZeroU64::MIN);
    let OpenedSession { session, frames } = owner.open(request).await.unwrap();
    read_until(&mut frames.unwrap(), "end").await;
    let received = read_until(&mut subscribe(relay, session).await, "end").await;
    assert!(received.len() > 10, "{received:?}");
    received
}

/// Returns the frames with which a live session reports five updates. Strategy selection depends on
/// measured time, so frames that depend on the strategy are omitted.
async fn update_costs(owner: &Node, relay: &Node) -> Vec<Value> {
    let OpenedSession { session, frames: first } =
        owner.open(new_session(MethodName::Direct)).await.unwrap();
    let mut frames = subscribe(relay, session).await;
    drop(first);
    let mut received = read_until(&mut frames, "solution").await;
    for version in 1..=5 {
        let reply =
            relay.apply_updates(session, vec![add_cost(version as usize, 0.5)]).await.unwrap();
        assert_eq!(reply.verdicts, [accepted(version)]);
        received.extend(read_until(&mut frames, "convergence_signal").await);
    }
    let (deleted, last) = tokio::join!(relay.delete(session), read_until(&mut frames, "end"));
    deleted.unwrap();
    received.extend(last);
    let frame_types = ["session_opened", "solution", "costs_accepted", "convergence_signal", "end"];
    received.retain(|frame| frame_types.iter().any(|name| frame["type"] == *name));
    let fields = ["type", "system_version", "x", "updates", "converged", "reason"];
    received.iter().map(|frame| fields.map(|name| frame[name].clone()).into()).collect()
}

/// Reads frames until one of type `last` arrives. Returns them as JSON, without the fields that
/// depend on randomness or time. Memory usage is as of the last quantum, so it depends on time too.
async fn read_until(frames: &mut FrameReceiver, last: &str) -> Vec<Value> {
    let mut received: Vec<Value> = vec![];
    while received.iter().all(|frame| frame["type"] != last) {
        for frame in frames.next().await.expect("the stream is still open").frames() {
            let mut text = vec![];
            write_frame(&mut text, frame);
            let mut fields: serde_json::Map<_, _> = serde_json::from_slice(&text).unwrap();
            fields.retain(|name, _| {
                !["session_id", "internal_id", "timestamp", "_ms", "_mb", "performance"]
                    .iter()
                    .any(|suffix| name.ends_with(suffix))
            });
            received.push(fields.into());
        }
    }
    received
}

fn real_node(redis: &Redis) -> (Node, RunningServer) {
    let socket = bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = socket.local_addr().unwrap().as_socket().unwrap();
    let links = Arc::new(TlsLinks::generate());
    let host = String::new();
    let key = links.key();
    let lease = Duration::from_secs(10);
    let identity = NodeIdentity {
        name: address.to_string(),
        address,
        is_encrypted: false,
        host,
        run: 1,
        key,
        lease,
    };
    let storage = Box::new(RedisStorage::open(&redis.address(), HOUR, identity).unwrap());
    let config = NodeConfig::for_cores(2);
    let node = Node::launch_with(
        &config,
        NodeParts { storage: Some(storage), links: Some(links.clone()), ..NodeParts::default() },
    );
    let http = HttpConfig { links: Some(links), ..HttpConfig::new(address, 1) };
    (node.clone(), serve_on_socket(socket, &http, node).unwrap())
}

#[test]
fn simulated_and_real_links_deliver_the_same_frames() {
    let fault_free =
        Scenario { nodes: 2, faults: vec![], ..Scenario::from_yaml(HEARTBEATS).unwrap() };
    let simulated = runner::with_nodes(&fault_free, 1, run_workload);
    let redis = Redis::start();
    let real = actix::System::new().block_on(async {
        let (nodes, servers): (Vec<_>, Vec<_>) = (0..2).map(|_| real_node(&redis)).unzip();
        let received = run_workload(nodes).await;
        for server in servers {
            server.drain().await.unwrap();
        }
        received
    });
    for (real, simulated) in real.iter().zip(&simulated) {
        assert_eq!(real, simulated);
    }
    assert_eq!(real.len(), simulated.len());
}
