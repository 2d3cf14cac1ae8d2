//! Adds a fault to the YAML of a scenario, or removes one, and leaves the other lines as they are.

use serde::{Deserialize, Serialize};
use serde_saphyr::FlowMap;
use weir_simulation::scenario::Scenario;
use weir_simulation::scenario::faults::FaultPlan;

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Edit {
    Add(Box<FaultPlan>),
    /// Removes the fault with this index.
    Remove(usize),
}

impl Edit {
    /// Returns the edited YAML.
    pub(super) fn apply(self, text: &str) -> Result<String, String> {
        let mut scenario = Scenario::from_yaml(text).map_err(|error| error.to_string())?;
        match self {
            Self::Add(fault) => scenario.faults.push(*fault),
            Self::Remove(index) if index < scenario.faults.len() => {
                scenario.faults.remove(index);
            }
            Self::Remove(index) => return Err(format!("the scenario has no fault {index}")),
        }

        let rewritten = scenario.to_yaml();
        Scenario::from_yaml(&rewritten).map_err(|invalid| invalid.error.to_string())?;

        // Lines cannot be replaced in every style of YAML, such as one flow mapping.
        let edited = replace_faults(text, &scenario.faults);
        let is_equivalent = Scenario::from_yaml(&edited).is_ok_and(|parsed| parsed == scenario);
        Ok(if is_equivalent { edited } else { rewritten })
    }
}

/// Returns a fault as one line of YAML.
fn describe_fault(fault: &FaultPlan) -> String {
    let line = serde_saphyr::to_string(&FlowMap(fault)).expect("a fault has only scalars");
    format!("{{ {} }}", line.trim().trim_matches(['{', '}']))
}

/// Replaces the top-level `faults` of `text`, or appends them.
fn replace_faults(text: &str, faults: &[FaultPlan]) -> String {
    let lines = Vec::from_iter(text.lines());
    let start = lines.iter().position(|line| line.starts_with("faults:")).unwrap_or(lines.len());
    let (before, rest) = lines.split_at(start);
    let after = rest.iter().skip(1).skip_while(|line| line.starts_with([' ', '-']));

    let mut edited = Vec::from_iter(before.iter().map(|line| line.to_string()));
    edited.extend((!faults.is_empty()).then(|| "faults:".to_owned()));
    edited.extend(faults.iter().map(|fault| format!("  - {}", describe_fault(fault))));
    edited.extend(after.map(|line| line.to_string()));
    edited.join("\n") + "\n"
}

#[cfg(test)]
mod tests {
    use weir_simulation::scenario::faults::FaultKind;

    use super::*;

    const SESSIONS: &str = "sessions: [{ name: grid, system: { kind: cycle, unknowns: 3 } }]";

    fn add(kind: FaultKind) -> Edit {
        Edit::Add(Box::new(FaultPlan::new(Default::default(), kind)))
    }

    #[test]
    fn removing_an_added_fault_restores_the_text() {
        let text = format!("# A comment\nname: a\ntime_limit: 1 s\n{SESSIONS}\n");
        let edited = add(FaultKind::Crash).apply(&text).unwrap();

        assert!(edited.starts_with(&text), "{edited}");
        assert_eq!(Edit::Remove(0).apply(&edited).unwrap(), text);
    }

    #[test]
    fn fault_is_added_in_every_style_of_yaml() {
        let fault = "{ at: 1 ms, kind: freeze }";
        let texts = [
            format!("name: a\nfaults: [{fault}]\ntime_limit: 1 s\n{SESSIONS}"),
            format!("name: a\nfaults:\n# Why\n\n- {fault}\ntime_limit: 1 s\n{SESSIONS}"),
            format!("{{ name: a, faults: [{fault}], time_limit: 1 s, {SESSIONS} }}"),
        ];
        for text in texts {
            let edited = Scenario::from_yaml(&add(FaultKind::Crash).apply(&text).unwrap()).unwrap();
            let kinds = Vec::from_iter(edited.faults.iter().map(|fault| fault.kind));
            assert_eq!(kinds, [FaultKind::Freeze, FaultKind::Crash], "{text}");
        }
    }

    #[test]
    fn invalid_edit_is_rejected() {
        let text = format!("name: a\ntime_limit: 1 s\n{SESSIONS}");

        assert!(add(FaultKind::Cut).apply(&text).unwrap_err().contains("several nodes"));
        assert!(Edit::Remove(0).apply(&text).is_err());
    }
}
