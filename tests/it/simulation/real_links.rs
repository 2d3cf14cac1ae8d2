//! Simulated links stand for real ones: one conversation gives the same frames over both.

use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use weir::http::server::{HttpConfig, Running, bind, serve_at};
use weir::ids::{FrameSequence, NodeId, SessionId};
use weir::node::{NewSession, Node, Opened};
use weir::policy::announcing::UpdateEvery;
use weir::protocol::ndjson::write_frame;
use weir::runtime::config::NodeConfig;
use weir::runtime::links::tls::TlsLinks;
use weir::runtime::storage::redis::{Member, RedisStorage};
use weir::simulation::scenario::Scenario;
use weir::simulation::world;
use weir::stream::frame_channel::{ClientSocket, FrameReceiver};
use weir_solver::{MethodName, gallery};

use super::HEARTBEATS;
use crate::live_sessions::{accepted, cost, live_session};
use crate::storage::Redis;

const HOUR: Duration = Duration::from_secs(3_600);

/// Opens sessions at the first node, and does all else at the second.
async fn converse(nodes: Vec<Node>) -> Vec<Value> {
    let (owner, other) = (&nodes[0], &nodes[1]);
    [follow_a_solve(owner, other).await, change_costs(owner, other).await].concat()
}

fn session(method: MethodName) -> NewSession {
    let mut new = live_session(gallery::resistor_grid(4, 1).unwrap(), method);
    // How often states are checked depends on how long that takes.
    new.stream.verification_enabled = false;
    new
}

async fn follow(node: &Node, session: SessionId) -> FrameReceiver {
    node.subscribe(session, true, Some(FrameSequence(1)), &ClientSocket::default()).await.unwrap()
}

/// Every frame of a solve. It is over before, so that none is conflated.
async fn follow_a_solve(owner: &Node, other: &Node) -> Vec<Value> {
    let mut new = session("cg".parse().unwrap());
    (new.stream.live, new.stream.update_every) = (false, UpdateEvery::Every(NonZeroU64::MIN));
    let Opened { session, frames } = owner.open(new).await.unwrap();
    read_until(&mut frames.unwrap(), "end").await;
    let read = read_until(&mut follow(other, session).await, "end").await;
    assert!(read.len() > 10, "{read:?}");
    read
}

/// What a live session says of each change. Its engines are chosen by measured times, so their frames are left out.
async fn change_costs(owner: &Node, other: &Node) -> Vec<Value> {
    let Opened { session, frames: first } = owner.open(session(MethodName::Direct)).await.unwrap();
    let mut frames = follow(other, session).await;
    drop(first);
    let mut read = read_until(&mut frames, "solution").await;
    for version in 1..=5 {
        let told = other.apply_costs(session, vec![cost(version as usize, 0.5)]).await.unwrap();
        assert_eq!(told.verdicts, [accepted(version)]);
        read.extend(read_until(&mut frames, "convergence_signal").await);
    }
    let (deleted, last) = tokio::join!(other.delete(session), read_until(&mut frames, "end"));
    deleted.unwrap();
    read.extend(last);
    let told = ["session_opened", "solution", "costs_accepted", "convergence_signal", "end"];
    read.retain(|frame| told.iter().any(|name| frame["type"] == *name));
    let members = ["type", "system_version", "x", "updates", "converged", "reason"];
    read.iter().map(|frame| members.map(|name| frame[name].clone()).into()).collect()
}

/// The frames up to one of this type, without what depends on chance or on a clock.
async fn read_until(frames: &mut FrameReceiver, last: &str) -> Vec<Value> {
    let mut read: Vec<Value> = vec![];
    while read.iter().all(|frame| frame["type"] != last) {
        for frame in frames.next().await.expect("the stream goes on").frames() {
            let mut text = vec![];
            write_frame(&mut text, frame);
            let mut members: serde_json::Map<_, _> = serde_json::from_slice(&text).unwrap();
            members.retain(|name, _| {
                !["session_id", "timestamp", "_ms", "performance"]
                    .iter()
                    .any(|end| name.ends_with(end))
            });
            read.push(members.into());
        }
    }
    read
}

fn real_node(redis: &Redis) -> (Node, Running) {
    let socket = bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = socket.local_addr().unwrap().as_socket().unwrap();
    let links = Arc::new(TlsLinks::generate());
    let (host, key, lease) = (String::new(), links.key(), Duration::from_secs(10));
    let member = Member { address, is_encrypted: false, host, run: 1, key, lease };
    let storage = Box::new(RedisStorage::open(&redis.address(), HOUR, member).unwrap());
    let config = NodeConfig::for_cores(2);
    let node =
        Node::launch_with(&config, NodeId(0), Some(storage), Some(links.clone()), None, None);
    let http = HttpConfig { links: Some(links), ..HttpConfig::new(address, 1) };
    (node.clone(), serve_at(socket, &http, node).unwrap())
}

#[test]
fn the_same_conversation_gives_the_same_frames_over_simulated_and_real_links() {
    let calm = Scenario { nodes: 2, faults: vec![], ..Scenario::from_yaml(HEARTBEATS).unwrap() };
    let simulated = world::visit(&calm, 1, converse);
    let redis = Redis::start();
    let real = actix::System::new().block_on(async {
        let (nodes, servers): (Vec<_>, Vec<_>) = (0..2).map(|_| real_node(&redis)).unzip();
        let read = converse(nodes).await;
        for server in servers {
            server.drain().await.unwrap();
        }
        read
    });
    for (real, simulated) in real.iter().zip(&simulated) {
        assert_eq!(real, simulated);
    }
    assert_eq!(real.len(), simulated.len());
}
