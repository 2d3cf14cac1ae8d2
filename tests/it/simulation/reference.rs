//! Generates the manual's reference of scenario files from their schema, and checks the index of the
//! shipped scenarios.

use std::collections::BTreeSet;
use std::fs;
use std::sync::LazyLock;

use serde_json::Value;
use weir_simulation::scenario::Scenario;
use weir_simulation::scenario::faults::FaultKind;

use super::run;
use crate::support::simulation::{SCENARIOS, shipped_scenarios};
use crate::support::sweep::sample_or_full;
use crate::wire::reference::{check_generated_page, table, text};

static SCHEMA: LazyLock<Value> =
    LazyLock::new(|| serde_json::from_str(&Scenario::schema()).unwrap());

/// The heading of each definition in the schema, in the order of the page.
const SECTIONS: [(&str, &str); 24] = [
    ("NodePlan", "Node"),
    ("CpuCosts", "CPU costs"),
    ("StorePlan", "Store"),
    ("DurabilityPlan", "Durability"),
    ("LinkPlan", "Link"),
    ("SessionPlan", "Session"),
    ("SystemPlan", "System"),
    ("ClientPlan", "Client"),
    ("CostsPlan", "Costs"),
    ("AgentsPlan", "Agents"),
    ("InputsPlan", "Inputs"),
    ("ReusePlan", "Reuse"),
    ("ScriptStep", "Script step"),
    ("Action", "Action"),
    ("MemoryFaultPlan", "Memory fault"),
    ("FaultTargetPlan", "Memory fault target"),
    ("FaultPlan", "Fault"),
    ("FaultKind", "Fault kind"),
    ("RandomFaults", "Random faults"),
    ("RandomStorms", "Random storms"),
    ("Objective", "Objective"),
    ("ClientOperation", "Operation"),
    ("Expectation", "Expectation"),
    ("ReplayPlan", "Replay"),
];

/// A scenario in which the example of every fault is valid.
const CLUSTER: &str = "
name: an example
time_limit: 60 s
nodes: 4
validators: true
previous_version: true
node: { store: {} }
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 3 }
    costs: { starts_at: 900 ms, every: 200 ms, updates: 4, costs: 1 }
    client: { reconnects_after: 10 ms }
  - name: meters
    system: { kind: resistor_grid, side: 3 }
    agents: { honest: 3, aggregation: median, rounds: 4, every: 150 ms }
    client: { reconnects_after: 10 ms }
";

/// Returns an entry of `faults` of this kind.
fn example(name: &str) -> String {
    let kind: FaultKind = serde_json::from_value(name.into()).unwrap();
    let fields = match kind {
        FaultKind::CostStorm => ", session: grid, rate: 200, senders: 4",
        FaultKind::FalseReports => ", session: meters, agent: 1",
        FaultKind::StoreDown
        | FaultKind::StoreSlow
        | FaultKind::StoreFull
        | FaultKind::StoreLosesAll => "",
        FaultKind::PrimaryFails
        | FaultKind::ReplicasStall
        | FaultKind::BitFlip
        | FaultKind::TornRecord => "",
        _ if kind.has_peer() => ", node: node-0, peer: node-1",
        _ => ", node: node-0",
    };
    let duration = if kind.is_instantaneous() { "" } else { ", duration: 500 ms" };
    format!("{{ at: 1 s, kind: {name}{fields}{duration} }}")
}

fn variants(definition: &Value) -> impl Iterator<Item = &Value> {
    definition["oneOf"].as_array().unwrap().iter()
}

fn type_name(field: &Value) -> String {
    if let Some(path) = field["$ref"].as_str() {
        let (_, heading) = SECTIONS
            .into_iter()
            .find(|(name, _)| path.strip_prefix("#/$defs/") == Some(name))
            .unwrap();
        return format!("[{heading}](#{})", heading.to_lowercase().replace(' ', "-"));
    }
    if let Some(optional) = field.pointer("/anyOf/0") {
        return type_name(optional);
    }
    if let Some(item) = field.get("items") {
        return format!("list of {}", type_name(item));
    }
    text(field.get("title").or(field.pointer("/type/0")).unwrap_or(&field["type"]))
}

fn field_table(object: &Value) -> String {
    let required = object["required"].as_array().cloned().unwrap_or_default();
    let row = |(name, field): (&String, &Value)| {
        let default = match &field["default"] {
            _ if required.contains(&name.as_str().into()) => "required".to_owned(),
            Value::Null => String::new(),
            value => format!("`{}`", value.to_string().trim_matches('"')),
        };
        [format!("`{name}`"), type_name(field), default, text(&field["description"])]
    };
    table(
        ["Field", "Type", "Default", "Description"],
        object["properties"].as_object().unwrap().iter().map(row),
    )
}

fn describe(name: &str, definition: &Value) -> String {
    let value_and_meaning =
        |variant: &Value| [format!("`{}`", text(&variant["const"])), text(&variant["description"])];
    match name {
        "FaultKind" => {
            let row = |variant: &Value| {
                let [kind, meaning] = value_and_meaning(variant);
                [kind, format!("{meaning}<br>`{}`", example(&text(&variant["const"])))]
            };
            table(["Kind", "Effect and example"], variants(definition).map(row))
        }
        "SystemPlan" => {
            let row = |variant: &Value| {
                let fields = variant["properties"]
                    .as_object()
                    .unwrap()
                    .keys()
                    .filter(|name| *name != "kind");
                let fields = Vec::from_iter(fields.map(|name| format!("`{name}`"))).join(", ");
                let kind = text(&variant["properties"]["kind"]["const"]);
                [format!("`{kind}`"), fields, text(&variant["description"])]
            };
            table(["`kind`", "Required fields", "System"], variants(definition).map(row))
        }
        _ if definition.get("oneOf").is_some() => {
            table(["Value", "Meaning"], variants(definition).map(value_and_meaning))
        }
        _ => field_table(definition),
    }
}

#[test]
fn scenario_reference_is_up_to_date() {
    let defined =
        BTreeSet::from_iter(SCHEMA["$defs"].as_object().unwrap().keys().map(String::as_str));
    assert_eq!(defined, SECTIONS.into_iter().map(|(name, _)| name).collect());

    let mut page = format!("\n## Top level\n{}", field_table(&SCHEMA));
    for (name, heading) in SECTIONS {
        let definition = &SCHEMA["$defs"][name];
        page += &format!(
            "\n## {heading}\n\n{}\n{}",
            text(&definition["description"]),
            describe(name, definition)
        );
    }
    check_generated_page("scenarios.md", &page);
}

#[test]
fn example_of_each_fault_is_valid() {
    for (index, variant) in variants(&SCHEMA["$defs"]["FaultKind"]).enumerate() {
        let example = example(&text(&variant["const"]));
        let scenario = format!("{CLUSTER}faults:\n  - {example}\n");
        Scenario::from_yaml(&scenario).unwrap();
        if sample_or_full(index % 7 == 0, true) {
            assert_eq!(run(&scenario, 1).findings.violations, [], "{example}");
        }
    }
}

#[test]
fn index_lists_exactly_the_shipped_scenarios() {
    let index = fs::read_to_string(format!("{SCENARIOS}/README.md")).unwrap();
    let listed = index.lines().filter_map(|line| line.strip_prefix("| [`")?.split('`').next());
    let mut listed = Vec::from_iter(listed.map(|path| std::path::Path::new(SCENARIOS).join(path)));
    listed.sort();
    assert_eq!(listed, shipped_scenarios());
}
