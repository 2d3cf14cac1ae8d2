//! The inputs of a session, as `read_entries` shows them, and the caveat about doubtful ones.

use std::fmt;

use schemars::JsonSchema;
use serde::Serialize;
use weir_policy::reports::InputQuality;
use weir_protocol::json::string_bytes;
use weir_protocol::queries::inputs::InputStatus;
use weir_protocol::values::timestamp::Timestamp;
use weir_solver::advanced::Decimal;

/// Number of inputs that a caller can ask for.
pub(crate) const MAX_INPUTS: usize = 50;
/// Number of inputs that are shown if the caller asks for none.
const NOTABLE_INPUTS: usize = 10;
/// Fewer are shown if their names take more than this as JSON.
const MAX_NAME_BYTES: u64 = 1_600;

#[derive(Serialize, JsonSchema)]
pub(crate) struct Input {
    name: String,
    value: f64,
    state: InputQuality,
    #[serde(skip_serializing_if = "Option::is_none")]
    time: Option<Timestamp>,
    /// The number of agents that have a value for it, and are not silent.
    active_reporters: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    min_reporters: Option<u16>,
}

impl From<InputStatus> for Input {
    fn from(status: InputStatus) -> Self {
        let InputStatus { name, value, time, state, reporters, min_reporters } = status;
        let active_reporters = reporters.iter().filter(|reporter| !reporter.silent).count();
        Self { name, value, state, time, active_reporters, min_reporters }
    }
}

/// Returns the first few `inputs`, beginning with the doubtful ones.
pub(crate) fn notable_inputs(mut inputs: Vec<InputStatus>) -> Vec<Input> {
    inputs.sort_by_key(|input| input.state == InputQuality::Good);

    let mut total_name_bytes = 0;
    let shown = inputs.into_iter().take(NOTABLE_INPUTS).take_while(|input| {
        total_name_bytes += string_bytes(&input.name);
        total_name_bytes <= MAX_NAME_BYTES
    });
    shown.map(Input::from).collect()
}

/// Returns the line that follows a result that rests on `count` doubtful inputs. It is empty for 0.
pub(crate) fn describe_doubt(count: usize) -> String {
    if count == 0 {
        return String::new();
    }
    format!(
        "\nDoubtful inputs: {count}. The error bounds do not cover them. `read_entries` lists them \
         with their states."
    )
}

impl fmt::Display for Input {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = match self.state {
            InputQuality::Good => "good",
            InputQuality::Stale => "stale",
            InputQuality::NoQuorum => "no quorum",
            InputQuality::Unexpected => "unexpected",
        };
        write!(f, "{} = {}, {state}", self.name, Decimal(self.value))?;

        if self.active_reporters > 0 || self.state != InputQuality::Good {
            write!(f, ", active reporters: {}", self.active_reporters)?;
        }
        self.time.iter().try_for_each(|time| write!(f, ", as of {time}"))
    }
}
