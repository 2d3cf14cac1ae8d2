//! The HTML report of a simulation run: a single file that works offline.

use std::path::Path;

use serde_json::json;

use crate::policy::invariants::Invariant;
use crate::simulation::report::ReportData;
use crate::simulation::runner::RunOutcome;
use crate::simulation::scenario::Scenario;

const TEMPLATE: &str = include_str!("../../../dashboards/report.html");

/// The marker in the HTML report template that is replaced by the data to display.
const PLACEHOLDER: &str = "/*REPORT*/null";

/// Renders the HTML report of one run of the scenario at `path`.
pub fn render(
    scenario: &Scenario,
    path: &Path,
    seed: u64,
    outcome: &RunOutcome,
    data: &ReportData,
) -> String {
    let violations = outcome.findings.violations.iter().map(|violation| {
        json!({
            "invariant": violation.invariant.code(),
            "source": violation.source,
            "detail": violation.detail,
        })
    });
    let invariants = Invariant::ALL.map(|invariant| {
        let checks = outcome.findings.check_counts.get(&invariant).copied().unwrap_or(0);
        json!({ "code": invariant.code(), "description": invariant.description(), "checks": checks })
    });
    let report = json!({
        "name": scenario.name,
        "command": format!("weir simulate {} --seed {seed}", path.display()),
        "seed": seed,
        "elapsed": outcome.elapsed.as_secs_f64() * 1e6,
        "clients": outcome.clients,
        "clients_done": outcome.clients_done,
        "trace": blake3::hash(outcome.trace.as_bytes()).to_hex()[..16],
        "violations": violations.collect::<Vec<_>>(),
        "invariants": invariants,
        "data": data,
    });
    fill_template(&report)
}

/// Returns the HTML template with `report` embedded.
pub(in crate::cli) fn fill_template(report: &serde_json::Value) -> String {
    // Escape `<`, so that the data cannot close the script element.
    TEMPLATE.replacen(PLACEHOLDER, &report.to_string().replace('<', "\\u003c"), 1)
}
