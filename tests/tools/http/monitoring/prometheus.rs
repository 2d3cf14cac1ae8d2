//! Runs the dashboard's queries in a real Prometheus that scrapes a cluster.

use serde_json::{Value, json};

use super::{check_with_promtool, start_service};
use crate::http::swarm::node::{LONG_LEASE, Node};
use crate::http::swarm::validators::{ValidatorDir, request_certificate};
use crate::support::http::client::{get, post_json};
use crate::support::http::curl::curl;
use crate::support::http::monitoring::{ADD_ONE, DASHBOARD, RULES};
use crate::support::http::process::Process;
use crate::support::http::systems::poisson;
use crate::support::redis::Redis;
use crate::support::wait::eventually;

/// Returns the values of a query, without `NaN`, or `None` while Prometheus is starting.
fn query(prometheus: &Process, expression: &str) -> Option<Vec<f64>> {
    let url = format!("http://{}/api/v1/query", prometheus.address);
    let text = curl(&["--data-urlencode", &format!("query={expression}"), &url]);
    let response: Value = serde_json::from_str(&text).ok()?;
    let samples =
        response["data"]["result"].as_array().unwrap_or_else(|| panic!("{expression}: {text}"));
    let values = samples.iter().map(|sample| sample["value"][1].as_str().unwrap().parse().unwrap());
    Some(values.filter(|value: &f64| !value.is_nan()).collect())
}

#[track_caller]
fn await_value(prometheus: &Process, expression: &str, value: f64) {
    let description = format!("{expression} is {value}");
    eventually(&description, || query(prometheus, expression).filter(|values| *values == [value]));
}

fn dashboard_queries() -> Vec<String> {
    let text = DASHBOARD.replace("$job", "weir").replace("$instance", ".+");
    let text = text.replace("$__rate_interval", "5m").replace("$__range", "5m");
    let dashboard: Value = serde_json::from_str(&text).unwrap();
    let panels = dashboard["panels"].as_array().unwrap().iter();
    let targets = panels.filter_map(|panel| panel["targets"].as_array()).flatten();
    targets.map(|target| target["expr"].as_str().unwrap().to_owned()).collect()
}

/// Sends 2,000 updates through `node`, and returns how many were accepted.
fn storm(node: &Node, session: &str) -> usize {
    let body = format!("[{}]", [ADD_ONE; 100].join(","));
    let send = |_| post_json(node.address, &format!("{session}/costs"), &body).json();
    let replies =
        (0..20).map(send).flat_map(|replies| replies["results"].as_array().unwrap().clone());
    replies.filter(|reply| reply["status"] == "accepted").count()
}

#[test]
fn every_dashboard_query_has_samples_after_a_cost_storm_with_a_failover() {
    let redis = Redis::start();
    let dir = ValidatorDir::new(4);
    let mut nodes = [0, 1, 2, 3].map(|index| dir.start(&redis, index, LONG_LEASE));
    for node in nodes.iter() {
        node.await_nodes(4);
    }
    let targets = json!([{ "targets": nodes.each_ref().map(|node| node.address) }]);
    let config = json!({
        "global": { "scrape_interval": "1s", "evaluation_interval": "1s" },
        "rule_files": [RULES],
        "scrape_configs": [{ "job_name": "weir", "static_configs": targets }],
    });
    dir.write("prometheus.yml", config);
    let path = dir.path().display();
    let arguments = [
        format!("--config.file={path}/prometheus.yml"),
        format!("--storage.tsdb.path={path}/data"),
    ];
    let prometheus = start_service("prometheus", &arguments);
    await_value(&prometheus, "sum(up)", 4.0);

    let session = nodes[0].open(&poisson(8, "cg", json!({ "swarm_enabled": true })));
    let _subscriber = nodes[1].get(&format!("{session}/stream"));
    let before = storm(&nodes[1], &session);
    await_value(&prometheus, "sum(weir_updates_applied_total)", 2_000.0);
    nodes[0].kill();
    let accepted = before + storm(&nodes[1], &session);
    assert_eq!(request_certificate(&nodes[2], &session, json!({}))["certified"], true);

    await_value(&prometheus, "sum(weir_updates_accepted_total)", accepted as f64);
    await_value(&prometheus, "sum(weir_takeovers_total)", 1.0);
    await_value(&prometheus, "max(weir_peers)", 2.0);
    await_value(&prometheus, r#"count(ALERTS{alertname="WeirNodeDown"})"#, 1.0);
    let queries = dashboard_queries();
    assert!(queries.len() > 50);
    // The first tile shows whether each node is up.
    await_value(&prometheus, &format!("count({} == 0)", queries[0]), 1.0);
    for expression in queries {
        eventually(&expression, || {
            query(&prometheus, &expression).filter(|series| !series.is_empty())
        });
    }
    check_with_promtool(&get(nodes[1].address, "/metrics").text());
}
