//! Chooses the flows and other outputs that a result shows if the caller names none.

use std::cmp::Ordering;

use weir_protocol::json::string_bytes;
use weir_solver::{LimitState, OutputValue};

/// Fewer outputs are shown if their names take more than this as JSON. Any one name fits.
const MAX_NAME_BYTES: u64 = 1_600;

/// Returns up to `count` of `outputs`: the violated ones, then the most loaded, then the largest.
/// O(`count`) per output.
pub(crate) fn main_outputs(outputs: &[OutputValue], count: usize) -> Vec<OutputValue> {
    let mut main: Vec<&OutputValue> = vec![];
    for output in outputs {
        main.insert(main.partition_point(|other| compare(other, output).is_ge()), output);
        main.truncate(count);
    }
    let mut bytes = 0;
    main.retain(|output| {
        bytes += string_bytes(&output.name);
        bytes <= MAX_NAME_BYTES
    });
    main.into_iter().cloned().collect()
}

fn compare(first: &OutputValue, second: &OutputValue) -> Ordering {
    let magnitude = |output: &OutputValue| output.value.map(f64::abs);
    let key = |output: &OutputValue| (severity(output.state), output.loading, magnitude(output));
    key(first).partial_cmp(&key(second)).unwrap_or(Ordering::Equal)
}

fn severity(state: LimitState) -> u8 {
    match state {
        LimitState::Violated => 2,
        LimitState::Uncertain => 1,
        LimitState::Within | LimitState::Undetermined => 0,
    }
}
