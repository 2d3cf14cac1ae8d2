//! Tests the options `consecutive_iterations` and `verification_interval`.

use std::net::SocketAddr;

use serde_json::{Value, json};

use crate::support::http::client::{get, post_json};
use crate::support::http::monitoring::ADD_ONE;
use crate::support::http::server::TestServer;
use crate::support::http::systems::poisson;
use crate::support::wait::eventually;

fn solve(server: SocketAddr, method: &str, options: Value) -> Vec<Value> {
    post_json(server, "/api/v1/solve-stream", &poisson(30, method, options)).frames().collect()
}

fn of_type<'a>(frames: &'a [Value], kind: &str) -> Vec<&'a Value> {
    frames.iter().filter(|frame| frame["type"] == kind).collect()
}

#[test]
fn signal_counts_the_iterations_below_the_threshold_whether_or_not_they_are_published() {
    let server = TestServer::start();
    let solve_publishing = |update_every: u64| {
        let options = json!({ "consecutive_iterations": 10, "update_every": update_every });
        solve(server.address, "cg", options)
    };

    let frames = solve_publishing(1);
    let signal = of_type(&frames, "convergence_signal")[0];
    assert_eq!(signal["criteria"]["consecutive_iterations"], 10);
    assert_eq!(signal["current_state"]["iterations_below_threshold"], 10);

    let threshold = signal["criteria"]["residual_threshold"].as_f64();
    let states = of_type(&frames, "iteration_update");
    let last_above =
        states.iter().rfind(|state| state["residual_norm"].as_f64() > threshold).unwrap();
    let iterations = of_type(&frames, "end")[0]["iterations"].as_u64().unwrap();
    assert_eq!(last_above["iteration"], iterations - 10);

    let frames = solve_publishing(1_000);
    assert_eq!(of_type(&frames, "convergence_signal")[0]["current_state"], signal["current_state"]);
}

#[test]
fn explicit_interval_is_honored_in_every_part_of_a_solve() {
    let server = TestServer::start();
    for live in [false, true] {
        let options = json!({ "verification_interval": 10, "live": live });
        let response =
            post_json(server.address, "/api/v1/solve-stream", &poisson(30, "jacobi", options));
        let frames = Vec::from_iter(
            response.frames().take_while(|frame| frame["type"] != "convergence_signal"),
        );

        let checks = of_type(&frames, "verification_result");
        let iterations =
            Vec::from_iter(checks.iter().map(|check| check["iteration"].as_u64().unwrap()));
        // The interval shrinks by a fifth with each check of an unconverged `x`, down to half.
        assert_eq!(iterations[..5], [10, 18, 24, 29, 34]);
        assert!(iterations.windows(2).skip(2).all(|pair| pair[1] - pair[0] <= 5), "{iterations:?}");
        assert!(iterations.last() > Some(&2_000), "{iterations:?}");
    }
}

#[test]
fn explicit_interval_counts_the_states_of_a_live_session() {
    let server = TestServer::start();
    let body = poisson(4, "direct", json!({ "verification_interval": 2, "live": true }));
    post_json(server.address, "/api/v1/sessions?session_id=a&wait_ms=60000", &body);

    for _ in 0..100 {
        post_json(server.address, "/api/v1/sessions/a/costs?wait_ms=60000", ADD_ONE);
    }

    // The interval grows to 4, and a state can be published while a check is in flight.
    eventually("the session has checked every fifth state", || {
        let status = get(server.address, "/api/v1/sessions/a").json();
        status["verification_state"]["checks"].as_u64().filter(|checks| *checks >= 20)
    });
}
