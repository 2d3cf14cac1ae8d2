//! The outputs that a subscriber watches, and the frame that reports them.

use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_solver::{Id, OutputSelection, OutputValue};

use crate::policy::request_memory::Reservation;
use crate::protocol::json::{FieldError, FieldErrors, JsonReader, SyntaxError, ValueKind};
use crate::protocol::outputs::read_id;

/// Maximum number of outputs that a subscriber can list.
pub const MAX_WATCHED_OUTPUTS: usize = 10_000;

const EXPECTED_OUTPUTS: &str = "\"limits\" or a list of 1 to 10,000 outputs";
const EXPECTED_DEAD_BAND: &str = "a non-negative number, together with `outputs`";

/// A subscriber's request for `outputs` frames.
#[derive(Debug, Clone, PartialEq)]
pub struct Watch {
    /// With `Limited`, only changes of state are reported. Otherwise, all values are.
    pub outputs: OutputSelection,
    /// Distance by which a violated output must be inside its limits to count as within them.
    pub dead_band: f64,
}

/// The outputs that a subscriber watches. The frame repeats the previous `sequence`, and its
/// `system_version` is that of the values, which may differ from that of the frames around it.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct WatchedOutputs {
    /// With `outputs=limits`, those whose state has changed, or in a subscription's first such
    /// frame those that are not `within`. Otherwise, all that the subscriber has listed.
    pub outputs: Vec<OutputValue>,
    /// Released when the socket has written the frame.
    #[serde(skip)]
    pub memory: Option<Arc<Reservation>>,
}

impl PartialEq for WatchedOutputs {
    fn eq(&self, other: &Self) -> bool {
        self.outputs == other.outputs
    }
}

/// The fields or query parameters `outputs` and `dead_band`, while a request is parsed.
#[derive(Debug, Default)]
pub struct WatchFields {
    outputs: Option<OutputSelection>,
    dead_band: Option<f64>,
}

impl WatchFields {
    pub const NAMES: [&str; 2] = ["outputs", "dead_band"];

    /// Parses the query parameters among `pairs` that are in [`NAMES`](Self::NAMES). `split_names`
    /// decodes a list.
    pub fn from_query(
        pairs: &[(String, String)],
        split_names: fn(&str) -> Vec<String>,
        errors: &mut FieldErrors,
    ) -> Option<Watch> {
        let find = |name: &str| pairs.iter().rfind(|pair| pair.0 == name).map(|pair| &*pair.1);
        let outputs = find("outputs").and_then(|text| {
            let outputs = match text {
                "limits" => Some(OutputSelection::Limited),
                "" => None,
                names => listed(split_names(names).into_iter().map(Id::Name).collect()),
            };
            if outputs.is_none() {
                errors.push(FieldError::invalid_parameter("outputs", EXPECTED_OUTPUTS, text));
            }
            outputs
        });
        let Some(text) = find("dead_band") else {
            return Self { outputs, dead_band: None }.watch();
        };
        let watch = text.parse().ok().and_then(|it| Self { outputs, dead_band: Some(it) }.watch());
        if watch.is_none() {
            errors.push(FieldError::invalid_parameter("dead_band", EXPECTED_DEAD_BAND, text));
        }
        watch
    }

    /// Reads the value of the field `outputs`. If it is invalid, records a field error.
    pub fn read_outputs(&mut self, reader: &mut JsonReader<'_>) -> Result<(), SyntaxError> {
        let found = reader.describe()?;
        self.outputs = if reader.peek()? == ValueKind::Array {
            let mut ids = vec![];
            reader.array(EXPECTED_OUTPUTS, |reader, index| {
                ids.extend(read_id(reader)?.filter(|_| index <= MAX_WATCHED_OUTPUTS));
                Ok(())
            })?;
            listed(ids)
        } else {
            let Some(text) = reader.string(EXPECTED_OUTPUTS)? else { return Ok(()) };
            (text == "limits").then_some(OutputSelection::Limited)
        };
        if self.outputs.is_none() {
            reader.push_error(EXPECTED_OUTPUTS, found);
        }
        Ok(())
    }

    /// Reads the value of the field `dead_band`. If it is not a number, records a field error.
    pub fn read_dead_band(&mut self, reader: &mut JsonReader<'_>) -> Result<(), SyntaxError> {
        self.dead_band = reader.number()?;
        Ok(())
    }

    /// Returns the watch that the fields of a JSON object request, if any.
    pub fn finish(self, errors: &mut FieldErrors) -> Option<Watch> {
        let (dead_band, watch) = (self.dead_band, self.watch());
        if let Some(found) = dead_band.filter(|_| watch.is_none()) {
            let (pointer, expected) = ("/dead_band".to_owned(), EXPECTED_DEAD_BAND.to_owned());
            errors.push(FieldError { pointer, expected, found: found.to_string() });
        }
        watch
    }

    fn watch(self) -> Option<Watch> {
        let watch = Watch { outputs: self.outputs?, dead_band: self.dead_band.unwrap_or(0.0) };
        (0.0..f64::INFINITY).contains(&watch.dead_band).then_some(watch)
    }
}

fn listed(ids: Vec<Id>) -> Option<OutputSelection> {
    (1..=MAX_WATCHED_OUTPUTS).contains(&ids.len()).then_some(OutputSelection::Listed(ids))
}
