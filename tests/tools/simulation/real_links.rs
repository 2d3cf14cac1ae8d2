//! Checks the fidelity of simulated links: the same workload must produce the same frames over
//! simulated and real links.
//!
//! The workload runs on two nodes, once in the simulator and once with Redis and TLS links. What
//! depends on measured time or on randomness is left out of the comparison.

use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use weir_http::server::{HttpConfig, RunningServer, bind, serve_on_socket};
use weir_node::{NewSession, Node, NodeParts, OpenedSession};
use weir_policy::formats::FORMATS;
use weir_policy::ids::{FrameSequence, SessionId};
use weir_policy::publish_interval::UpdateEvery;
use weir_protocol::stream::follow::Follow;
use weir_protocol::stream::ndjson::write_frame;
use weir_runtime::config::NodeConfig;
use weir_runtime::links::tls::TlsLinks;
use weir_simulation::runner;
use weir_simulation::scenario::Scenario;
use weir_solver::{MethodName, gallery};
use weir_store::redis::{NodeIdentity, RedisStorage};
use weir_stream::frame_channel::{ClientSocket, FrameReceiver};

use crate::support::live_sessions::{accepted, add_cost, live_session};
use crate::support::redis::Redis;
use crate::support::simulation::HEARTBEATS;

const HOUR: Duration = Duration::from_secs(3_600);

/// Endings of the names of the fields that depend on randomness or time. Memory usage (`_mb`) is as
/// of the last quantum, so it depends on time too.
const VARYING_FIELD_SUFFIXES: [&str; 6] =
    ["session_id", "internal_id", "timestamp", "_ms", "_mb", "performance"];

/// The frames and fields of a live session that do not depend on the strategy, whose selection
/// depends on measured time.
const LIVE_FRAME_TYPES: [&str; 5] =
    ["session_opened", "solution", "costs_accepted", "convergence_signal", "end"];
const LIVE_FIELDS: [&str; 6] = ["type", "system_version", "x", "updates", "converged", "reason"];

/// Opens sessions on the first node, subscribes and sends updates through the second, and returns
/// the received frames.
async fn run_workload(nodes: Vec<Node>) -> Vec<Value> {
    let owner = &nodes[0];
    let relay = &nodes[1];
    let mut frames = one_shot_frames(owner, relay).await;
    frames.extend(live_frames(owner, relay).await);
    frames
}

fn new_session(method: MethodName) -> NewSession {
    let mut request = live_session(gallery::resistor_grid(4, 1).unwrap(), method);
    // The frequency of verification depends on measured time.
    request.stream.verification_enabled = false;
    request
}

async fn subscribe_from_start(node: &Node, session: SessionId) -> FrameReceiver {
    node.subscribe(session, Follow::All, Some(FrameSequence(1)), &ClientSocket::default())
        .await
        .unwrap()
}

/// Returns every frame of a one-shot solve. Subscribes only after the solve has ended, so that no
/// frame is conflated.
async fn one_shot_frames(owner: &Node, relay: &Node) -> Vec<Value> {
    let mut request = new_session("cg".parse().unwrap());
    request.stream.live = false;
    request.stream.update_every = UpdateEvery::Every(NonZeroU64::MIN);
    let OpenedSession { session, frames } = owner.open(request).await.unwrap();
    read_until(&mut frames.unwrap(), "end").await;

    let received = read_until(&mut subscribe_from_start(relay, session).await, "end").await;
    assert!(received.len() > 10, "{received:?}");
    received
}

/// Returns the frames with which a live session reports five updates and its deletion.
async fn live_frames(owner: &Node, relay: &Node) -> Vec<Value> {
    let OpenedSession { session, frames: frames_at_owner } =
        owner.open(new_session(MethodName::Direct)).await.unwrap();
    let mut frames = subscribe_from_start(relay, session).await;
    drop(frames_at_owner);
    let mut received = read_until(&mut frames, "solution").await;

    for version in 1..=5 {
        let update = add_cost(version as usize, 0.5);
        let reply = relay.apply_updates(session, vec![update]).await.unwrap();
        assert_eq!(reply.verdicts, [accepted(version)]);
        received.extend(read_until(&mut frames, "convergence_signal").await);
    }

    let (deletion, final_frames) =
        tokio::join!(relay.delete(session), read_until(&mut frames, "end"));
    deletion.unwrap();
    received.extend(final_frames);

    received.retain(|frame| LIVE_FRAME_TYPES.iter().any(|name| frame["type"] == *name));
    received.iter().map(live_fields).collect()
}

/// Returns an array with the values of [`LIVE_FIELDS`] in `frame`.
fn live_fields(frame: &Value) -> Value {
    LIVE_FIELDS.iter().map(|name| frame[*name].clone()).collect()
}

/// Reads batches of frames until one has a frame of type `last_type`. Returns the frames as JSON,
/// without their varying fields.
async fn read_until(frames: &mut FrameReceiver, last_type: &str) -> Vec<Value> {
    let mut received: Vec<Value> = vec![];
    while received.iter().all(|frame| frame["type"] != last_type) {
        for frame in frames.next().await.expect("the stream is still open").frames() {
            let mut line = vec![];
            write_frame(&mut line, frame);
            received.push(without_varying_fields(&line));
        }
    }
    received
}

fn without_varying_fields(json: &[u8]) -> Value {
    let mut fields: serde_json::Map<String, Value> = serde_json::from_slice(json).unwrap();
    fields.retain(|name, _| !VARYING_FIELD_SUFFIXES.iter().any(|suffix| name.ends_with(suffix)));
    Value::Object(fields)
}

/// Starts a node in this process, with a store in `redis` and an HTTP server that accepts its links.
fn start_real_node(redis: &Redis) -> (Node, RunningServer) {
    let socket = bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = socket.local_addr().unwrap().as_socket().unwrap();
    let links = Arc::new(TlsLinks::generate());

    let identity = NodeIdentity {
        name: address.to_string(),
        address,
        is_encrypted: false,
        host: String::new(),
        run: 1,
        key: links.key(),
        formats: FORMATS,
        lease: Duration::from_secs(10),
    };
    let storage = Box::new(
        RedisStorage::open(&redis.address(), HOUR, identity, redis.recovery_dir()).unwrap(),
    );
    let config = NodeConfig::for_cores(2);
    let node = Node::launch_with(
        &config,
        NodeParts { storage: Some(storage), links: Some(links.clone()), ..NodeParts::default() },
    );

    let http = HttpConfig { links: Some(links), ..HttpConfig::new(address, 1) };
    let server = serve_on_socket(socket, &http, node.clone()).unwrap();
    (node, server)
}

#[test]
fn simulated_and_real_links_deliver_the_same_frames() {
    let fault_free =
        Scenario { nodes: 2, faults: vec![], ..Scenario::from_yaml(HEARTBEATS).unwrap() };
    let seed = 1;
    let simulated = runner::with_nodes(&fault_free, seed, run_workload);

    let redis = Redis::start();
    let real = actix::System::new().block_on(async {
        let (nodes, servers): (Vec<_>, Vec<_>) = (0..2).map(|_| start_real_node(&redis)).unzip();
        let received = run_workload(nodes).await;
        for server in servers {
            server.drain().await.unwrap();
        }
        received
    });

    for (real_frame, simulated_frame) in real.iter().zip(&simulated) {
        assert_eq!(real_frame, simulated_frame);
    }
    assert_eq!(real.len(), simulated.len());
}
