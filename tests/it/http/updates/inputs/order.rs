//! Tests that a late value never replaces a newer one, and costs no other value.

use rand::SeedableRng;
use rand::seq::SliceRandom;
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};

use super::stream;
use crate::support::http::backup::update;
use crate::support::http::inputs::plant;
use crate::support::http::networks::Session;
use crate::support::http::server::TestServer;
use crate::support::http::websocket::client::Socket;

#[test]
fn late_value_is_skipped_and_counted_on_every_path() {
    let server = TestServer::start();
    let session = Session::open(server.address, &plant(json!({})));
    session.apply("/inputs?timestamp=2026-01-31T12:00:00Z", json!({"load": 5}));
    let values = json!({"load": 9, "solar": 3});
    let late = json!({"session_id": session.id(), "timestamp": 1_000, "inputs": values});

    let path = "/inputs?timestamp=1000";
    assert_eq!(session.apply(path, values.clone())["superseded"], 1);
    assert_eq!(session.apply("/costs", late.clone())["superseded"], 1);
    let batch = session.update(json!([late, late]));
    assert_eq!([&batch["superseded"], &batch["results"][1]["superseded"]], [2, 1]);
    let lines = stream(&session, path, [values.clone(), values]);
    assert_eq!([0, 1, 2].map(|line| &lines[line]["superseded"]), [1, 1, 2]);
    let mut message = late;
    message["type"] = json!("cost_update");
    assert_eq!(Socket::open(server.address).request(&message)["superseded"], 1);

    session.assert_solution(&[6.0, 6.0]);
    let times = Value::from_iter(session.inputs("").iter().map(|input| input["time"].clone()));
    assert_eq!(times, json!(["2026-01-31T12:00:00.000Z", "1970-01-01T00:00:01.000Z"]));
}

#[test]
fn newest_readings_win_however_senders_shuffle_and_repeat_them() {
    let server = TestServer::start();
    for seed in 0..3 {
        let session = Session::open(server.address, &plant(json!({})));
        // The value is the time. The last reading of `load` is at 39, and that of `solar` at 40.
        let reading = |time: u32| match time % 3 {
            0 => json!({"timestamp": time, "inputs": {"load": time, "solar": time}}),
            1 => json!({"timestamp": time, "inputs": {"solar": time}}),
            _ => json!({"timestamp": time, "inputs": {"load": time}}),
        };
        let mut readings = Vec::from_iter((1..=40).chain(1..=40).map(reading));
        readings.shuffle(&mut ChaCha8Rng::seed_from_u64(seed));

        std::thread::scope(|scope| {
            for share in readings.chunks(30) {
                let session = &session;
                scope.spawn(move || {
                    let end = stream(session, "/costs", share.to_vec()).pop().unwrap();
                    assert_eq!(end["accepted"], share.len(), "{end}");
                });
            }
        });
        session.assert_solution(&[40.0, 80.0]);
    }
}

#[test]
fn value_without_a_timestamp_applies_and_admits_no_late_one() {
    let server = TestServer::start();
    let session = Session::open(server.address, &plant(json!({})));
    session.apply("/inputs?timestamp=2000", json!({"load": 5}));
    session.apply("/inputs", json!({"load": 6}));
    session.apply("/inputs?timestamp=1000", json!({"load": 7}));
    session.assert_solution(&[7.0, 0.0]);
}

#[test]
fn sequence_numbers_order_the_values_of_one_sender() {
    let server = TestServer::start();
    let session = Session::open(server.address, &plant(json!({})));
    session.apply("/inputs?source_node=rtu&sequence=8", json!({"load": 8}));

    let late = session.apply("/inputs?source_node=rtu&sequence=7", json!({"load": 7, "solar": 7}));
    assert_eq!(late["superseded"], 1);
    let too_old = session.post("/inputs?source_node=rtu&sequence=6", &json!({"solar": 6}));
    assert_eq!(too_old["type"], "/problems/update-too-old");
    session.assert_solution(&[9.0, 14.0]);

    session.apply("/inputs?source_node=other&sequence=1", json!({"load": 1}));
    session.assert_solution(&[2.0, 14.0]);
}

#[test]
fn every_follower_of_a_feed_takes_the_newest_values() {
    let server = TestServer::start();
    let follow = || Session::open(server.address, &plant(json!({"feeds": ["meters"]})));
    let sessions = [follow(), follow()];
    let wind = json!({"name": "wind", "value": 10, "b": {"1": 1}});

    for body in [
        json!({"feed": "meters", "timestamp": 2_000, "inputs": {"load": 5}}),
        json!({"feed": "meters", "timestamp": 1_000, "inputs": {"load": 9, "solar": 3}}),
        json!({"feed": "meters", "add_inputs": [wind]}),
    ] {
        update(server.address, &body);
    }
    for session in &sessions {
        session.assert_solution(&[6.0, 16.0]);
    }
}

#[test]
fn value_in_a_new_definition_is_ordered_like_any_other() {
    let server = TestServer::start();
    let session = Session::open(server.address, &plant(json!({})));
    let load = |value: f64| json!({"name": "load", "b": {"0": 1}, "value": value});
    let value = || session.inputs("?names=load")[0]["value"].clone();

    session.apply("/costs", json!({"timestamp": 2_000, "add_inputs": [load(5.0)]}));
    session.apply("/inputs?timestamp=1000", json!({"load": 1}));
    session.apply("/costs", json!({"timestamp": 1_000, "add_inputs": [load(3.0)]}));
    assert_eq!(value(), 5.0);

    let again = json!({
        "timestamp": 1_000, "remove_inputs": ["load"], "add_inputs": [load(0.0)], "inputs": {"load": 7},
    });
    session.apply("/costs", again);
    assert_eq!(value(), 7.0);
}

#[test]
fn timestamp_in_seconds_is_rejected() {
    let server = TestServer::start();
    let session = Session::open(server.address, &plant(json!({})));

    let response = session.update(json!({"timestamp": 1_799_460_981, "inputs": {"load": 1}}));

    assert_eq!(response["errors"][0]["pointer"], "/timestamp");
}

#[test]
fn sequence_numbers_order_the_values_in_a_feed() {
    let server = TestServer::start();
    let session = Session::open(server.address, &plant(json!({"feeds": ["meters"]})));
    for (sequence, inputs) in [(8, json!({"load": 5})), (7, json!({"load": 9, "solar": 3}))] {
        let body =
            json!({"feed": "meters", "source_node": "rtu", "sequence": sequence, "inputs": inputs});
        update(server.address, &body);
    }
    session.assert_solution(&[6.0, 6.0]);
}
