//! `weir simulate --ui` in Chromium.

use serde_json::json;

use crate::http::browser::run_script;
use crate::support::simulation::{SimulatorPage, shipped_scenarios, weir};

#[test]
fn swarm_is_broken_in_the_browser_and_its_saved_scenario_gives_the_same_trace() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path().to_str().unwrap();
    let page = SimulatorPage::start(&[]);

    let shown = run_script("simulator.mjs", &[&format!("http://{}/", page.address), directory]);
    assert_eq!(shown["problems"], json!([]));
    assert_eq!(shown["shipped"], shipped_scenarios().len());

    let seed = shown["saved"]["seed"].as_str().unwrap();
    let (code, trace) = weir(&["simulate", &format!("{directory}/scenario.yaml"), "--seed", seed]);
    assert_eq!(code, Some(0));
    assert_eq!(shown["saved"]["trace"], blake3::hash(trace.as_bytes()).to_hex()[..16]);
}
