//! The committed description of the types, and the only way in which it changes.

use std::fs;
use std::path::Path;

use super::comparison::{Difference, compare};
use super::schema::Schema;

const COMMAND: &str = "RECORD_TYPES=1 cargo test --test it compatibility";

/// What to do about a compatible addition that the baseline lacks.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Additions {
    Reject,
    Record,
}

/// Compares `current` with the baseline in `file`. An incompatible change is never recorded.
pub(super) fn check(file: &Path, current: &Schema, additions: Additions) -> Result<(), String> {
    let baseline = Schema::parse(&fs::read_to_string(file).unwrap());
    let (compatible, incompatible): (Vec<_>, Vec<_>) = compare(&baseline, current)
        .into_iter()
        .partition(|difference| difference.change.is_compatible());

    if !incompatible.is_empty() {
        return Err(list("stored or linked types have changed incompatibly", &incompatible));
    }
    if additions == Additions::Record {
        let header = format!("// Do not edit. `{COMMAND}` records additions.\n");
        fs::write(file, format!("{header}{current}")).unwrap();
    } else if !compatible.is_empty() {
        return Err(list(&format!("record these additions with `{COMMAND}`"), &compatible));
    }
    Ok(())
}

fn list(title: &str, differences: &[Difference]) -> String {
    let lines = differences.iter().map(|difference| format!("\n- {difference}"));
    format!("{title}:{}", String::from_iter(lines))
}
