//! The minimized scenarios of past failures. Each is named after its race, and ends with its seed.
//!
//! A change of timing can move a run away from its race, and the scenario then passes without testing
//! anything. Each one must therefore inject all its faults, and `expect` the event that shows the race.

use std::fs;
use std::path::Path;

use weir_simulation::runner;
use weir_simulation::scenario::Scenario;

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/cases/simulations");

fn check(path: &Path) {
    let name = path.file_stem().unwrap().to_str().unwrap();
    let (_, seed) = name.rsplit_once('-').unwrap();
    let scenario = Scenario::from_yaml(&fs::read_to_string(path).unwrap()).unwrap();
    assert!(scenario.expect.iter().any(|expected| !expected.never), "{name} expects no event");

    let outcome = runner::run(&scenario, seed.parse().unwrap()).unwrap();
    assert_eq!(outcome.findings.violations, [], "{name}");
    assert_eq!(outcome.skipped_faults, [], "{name}");
}

#[test]
fn regression_scenarios_reach_their_races_and_pass() {
    let paths = Vec::from_iter(fs::read_dir(FOLDER).unwrap().map(|entry| entry.unwrap().path()));
    assert!(!paths.is_empty());
    for path in paths {
        check(&path);
    }
}
