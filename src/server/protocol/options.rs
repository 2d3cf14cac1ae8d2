//! Parsing of solver and stream options from the JSON field `options`, a multipart part, or the
//! query string.

use std::num::NonZeroU64;
use std::str::FromStr;
use std::time::Duration;

use weir_solver::advanced::{OptionError, PartialXLimit};
use weir_solver::{Options, ParseNameError};

use crate::ids::SessionName;
use crate::policy::publish_interval::UpdateEvery;
use crate::protocol::feeds::read_feeds;
use crate::protocol::fields::unknown_field_warning;
use crate::protocol::follow::Follow;
use crate::protocol::json::{FieldError, JsonReader, SyntaxError, ValueKind, write_string};
use crate::protocol::problem::{Problem, ProblemKind};
use crate::protocol::stream_options::{MAX_FLUSH_INTERVAL, MAX_TIME_BUDGET, StreamOptions};
use crate::protocol::warning::Warning;

/// The names of all solver and stream options that a solve request accepts.
pub(super) const OPTIONS: [&str; 26] = [
    "session_id",
    "persistent",
    "follow",
    "method",
    "tolerance",
    "update_tolerance",
    "max_iterations",
    "preconditioner",
    "damping",
    "sweep",
    "restart",
    "auto_correction",
    "max_memory_bytes",
    "time_budget_ms",
    "max_x_partial_entries",
    "update_every",
    "include_solution",
    "flush_interval_ms",
    "linger_ms",
    "feeds",
    "cost_aggregation",
    "live",
    "swarm_enabled",
    "swarm_agreement",
    "verification_enabled",
    "verification_interval",
];

/// The solver and stream options of a request, and the warnings from parsing them.
#[derive(Debug, Clone, PartialEq)]
pub struct RequestOptions {
    pub solve: Options,
    pub stream: StreamOptions,
    pub warnings: Vec<Warning>,
}

impl Default for RequestOptions {
    /// Returns the solver's defaults with `auto_correction` enabled, because API clients want a
    /// solution even if that requires another method.
    fn default() -> Self {
        Self {
            solve: Options { auto_correction: true, ..Options::default() },
            stream: StreamOptions::default(),
            warnings: vec![],
        }
    }
}

impl RequestOptions {
    /// Parses the next JSON value as an object of solver and stream options, and sets each of them.
    pub fn read_all(&mut self, reader: &mut JsonReader<'_>) -> Result<(), SyntaxError> {
        if reader.null()? {
            return Ok(());
        }
        reader.object("an options object", |reader, name| self.read(reader, name)).map(drop)
    }

    /// Reads the next value as the option `name`. `null` leaves the option unchanged.
    pub fn read(&mut self, reader: &mut JsonReader<'_>, name: &str) -> Result<(), SyntaxError> {
        if reader.null()? {
            return Ok(());
        }
        let Self { solve, stream, warnings } = self;
        match name {
            "session_id" => stream.name = read_new_name(reader)?,
            "persistent" => {
                set_if_some(&mut stream.persistent, reader.boolean()?);
                stream.live |= stream.persistent;
            }
            "follow" => stream.follow = Follow::read(reader)?,
            "method" => set_if_some(&mut solve.method, read_enum(reader)?),
            "preconditioner" => solve.preconditioner = read_enum(reader)?,
            "sweep" => set_if_some(&mut solve.sweep, read_enum(reader)?),
            "tolerance" => set_if_some(&mut solve.tolerance, reader.number()?),
            "update_tolerance" => set_if_some(&mut solve.update_tolerance, reader.number()?),
            "damping" => set_if_some(&mut solve.damping, reader.number()?),
            "max_iterations" => {
                set_if_some(&mut solve.max_iterations, reader.integer(1..=u64::MAX)?)
            }
            "restart" => {
                set_if_some(
                    &mut solve.restart,
                    reader.integer(1..=1_000)?.map(|restart| restart as usize),
                );
            }
            "max_memory_bytes" => {
                set_if_some(&mut solve.max_memory_bytes, reader.integer(1..=u64::MAX)?);
            }
            "time_budget_ms" => stream.time_budget = read_milliseconds(reader, MAX_TIME_BUDGET)?,
            "flush_interval_ms" => {
                stream.flush_interval = read_milliseconds(reader, MAX_FLUSH_INTERVAL)?
            }
            "linger_ms" => stream.linger = read_milliseconds(reader, MAX_TIME_BUDGET)?,
            "auto_correction" => set_if_some(&mut solve.auto_correction, reader.boolean()?),
            "include_solution" => set_if_some(&mut stream.include_solution, reader.boolean()?),
            "max_x_partial_entries" => {
                set_if_some(&mut stream.max_x_partial_entries, read_max_x_partial_entries(reader)?);
                if stream.max_x_partial_entries != PartialXLimit::All {
                    stream.follow.get_or_insert(Follow::Largest { include_solution: true });
                }
            }
            "update_every" => set_if_some(&mut stream.update_every, read_update_every(reader)?),
            "feeds" => {
                read_feeds(reader, &mut stream.feeds)?;
                stream.live |= !stream.feeds.is_empty();
            }
            "cost_aggregation" => set_if_some(&mut stream.cost_aggregation, read_enum(reader)?),
            "live" => stream.live |= reader.boolean()?.unwrap_or(false),
            "swarm_enabled" => {
                set_if_some(&mut stream.swarm_enabled, reader.boolean()?);
                stream.live |= stream.swarm_enabled;
            }
            "swarm_agreement" => stream.swarm_agreement = read_fraction(reader)?,
            "verification_enabled" => {
                set_if_some(&mut stream.verification_enabled, reader.boolean()?)
            }
            "verification_interval" => {
                let interval = reader.integer(1..=u64::MAX)?.and_then(NonZeroU64::new);
                set_if_some(&mut stream.verification_interval, interval);
            }
            _ => {
                warnings.push(unknown_field_warning(reader, name, &OPTIONS));
                reader.skip()?;
            }
        }
        Ok(())
    }

    /// Parses options from query parameters, which have the same names as in JSON.
    ///
    /// # Errors
    /// Returns a problem that lists the unknown parameters and invalid values.
    pub fn from_query<'q>(
        pairs: impl IntoIterator<Item = (&'q str, &'q str)>,
    ) -> Result<Self, Problem> {
        Self::default().with_query(pairs)
    }

    /// Like [`from_query`](Self::from_query), with these options as the defaults.
    ///
    /// # Errors
    /// The same as `from_query`.
    pub fn with_query<'q>(
        self,
        pairs: impl IntoIterator<Item = (&'q str, &'q str)>,
    ) -> Result<Self, Problem> {
        let mut options = self;
        let mut errors = crate::protocol::json::FieldErrors::default();
        for (name, value) in pairs {
            let mut text = value.to_owned();
            let mut reader = JsonReader::new(&text, &format!("?{name}"));
            // Query values are unquoted: numbers and booleans parse as JSON, and anything else is
            // quoted as a string. That includes `null`, since an unset parameter is simply omitted,
            // and names and index lists, which may look like numbers.
            let has_value = !["feeds", "session_id", "follow"].contains(&name)
                && reader.peek().is_ok_and(|kind| kind != ValueKind::Null);
            if !has_value || reader.skip().is_err() || reader.finish().is_err() {
                let mut quoted = Vec::new();
                write_string(&mut quoted, value);
                text = String::from_utf8(quoted).expect("quoting preserves valid UTF-8");
            }
            let mut reader = JsonReader::new(&text, &format!("?{name}"));
            options.read(&mut reader, name)?;
            reader.errors.list().iter().for_each(|error| errors.push(error.clone()));
        }
        for warning in std::mem::take(&mut options.warnings) {
            let Warning { pointer, detail } = warning;
            // In a query string, an unknown option is an error rather than a warning.
            let found =
                detail.replace("unknown field", "an unknown parameter").replace(", ignored", "");
            let expected = "an option listed at `/api/v1/docs`".to_owned();
            errors.push(FieldError { pointer, expected, found });
        }
        options
            .solve
            .errors()
            .into_iter()
            .for_each(|error| errors.push(locate_option_error("?", error)));
        if errors.is_empty() {
            return Ok(options);
        }
        // An invalid name has the same status wherever it is given.
        let is_about_name = errors.list().iter().all(|error| error.pointer == "?session_id");
        let kind =
            if is_about_name { ProblemKind::InvalidRequest } else { ProblemKind::InvalidQuery };
        Err(Problem::from_field_errors(kind, &errors))
    }
}

/// Reads the name of a session. If it is invalid, records a field error and returns `None`.
pub(super) fn read_session(
    reader: &mut JsonReader<'_>,
) -> Result<Option<SessionName>, SyntaxError> {
    let found = reader.describe()?;
    let Some(text) = reader.string(SessionName::EXPECTED)? else { return Ok(None) };
    let name = SessionName::new(&text);
    if name.is_none() {
        reader.push_error(SessionName::EXPECTED, found);
    }
    Ok(name)
}

/// Reads the name of a new session, which must not be mistaken for an internal ID.
fn read_new_name(reader: &mut JsonReader<'_>) -> Result<Option<SessionName>, SyntaxError> {
    let name = read_session(reader)?;
    if let Some(id) = name.and_then(|name| name.as_internal_id()) {
        let expected = "a name, or a UUID of any version but 8, which is reserved for internal IDs";
        reader.push_error(expected, id.to_string());
    }
    Ok(name)
}

/// Converts an option error into a field error whose pointer is `prefix` followed by the option's
/// name.
pub fn locate_option_error(prefix: &str, error: OptionError) -> FieldError {
    let OptionError { field, expected, found } = error;
    FieldError { pointer: format!("{prefix}{field}"), expected: expected.to_owned(), found }
}

/// Returns the warning for a field that is accepted for compatibility but has no effect.
pub fn unused_field_warning(reader: &JsonReader<'_>) -> Warning {
    Warning {
        pointer: reader.pointer().to_owned(),
        detail: "accepted for compatibility, but has no effect".to_owned(),
    }
}

/// Overwrites `slot` only if `value` is present, so that an invalid option keeps its previous
/// value.
fn set_if_some<T>(slot: &mut T, value: Option<T>) {
    if let Some(value) = value {
        *slot = value;
    }
}

fn read_enum<T: FromStr<Err = ParseNameError>>(
    reader: &mut JsonReader<'_>,
) -> Result<Option<T>, SyntaxError> {
    let Some(text) = reader.string("a name")? else { return Ok(None) };
    match text.parse() {
        Ok(value) => Ok(Some(value)),
        Err(ParseNameError { found, expected }) => {
            let found: String = found.chars().take(40).collect();
            reader.push_error(format!("one of {}", expected.join(", ")), format!("`{found}`"));
            Ok(None)
        }
    }
}

fn read_milliseconds(
    reader: &mut JsonReader<'_>,
    max: Duration,
) -> Result<Option<Duration>, SyntaxError> {
    Ok(reader.integer(1..=max.as_millis() as u64)?.map(Duration::from_millis))
}

fn read_fraction(reader: &mut JsonReader<'_>) -> Result<Option<f64>, SyntaxError> {
    let mut fraction = reader.number()?;
    if let Some(invalid) = fraction.take_if(|it| *it <= 0.0 || *it > 1.0) {
        reader.push_error("a fraction greater than 0 and at most 1", invalid.to_string());
    }
    Ok(fraction)
}

fn read_max_x_partial_entries(
    reader: &mut JsonReader<'_>,
) -> Result<Option<PartialXLimit>, SyntaxError> {
    if consume_keyword(reader, "all")? {
        return Ok(Some(PartialXLimit::All));
    }
    if reader.peek()? == ValueKind::Number {
        let limit = reader.integer(0..=u64::from(u32::MAX))?;
        return Ok(limit.map(|limit| PartialXLimit::AtMost(limit as u32)));
    }
    reader.type_mismatch("a number of entries, or \"all\"")?;
    Ok(None)
}

fn read_update_every(reader: &mut JsonReader<'_>) -> Result<Option<UpdateEvery>, SyntaxError> {
    if consume_keyword(reader, "auto")? {
        return Ok(Some(UpdateEvery::Auto));
    }
    if reader.peek()? == ValueKind::Number {
        let every = reader.integer(1..=u64::MAX)?.and_then(NonZeroU64::new);
        return Ok(every.map(UpdateEvery::Every));
    }
    reader.type_mismatch("a number of iterations, or \"auto\"")?;
    Ok(None)
}

/// Consumes the next value if it is the string `expected`, and returns whether it was.
fn consume_keyword(reader: &mut JsonReader<'_>, expected: &str) -> Result<bool, SyntaxError> {
    if reader.peek()? != ValueKind::String
        || !reader.describe()?.ends_with(&format!(" \"{expected}\""))
    {
        return Ok(false);
    }
    reader.skip()?;
    Ok(true)
}

#[cfg(test)]
mod tests {
    use weir_solver::MethodName;

    use super::*;

    #[test]
    fn query_values_parse_as_unquoted_json() {
        let pairs = [("method", "cg"), ("tolerance", "1e-6"), ("max_x_partial_entries", "all")];
        let options = RequestOptions::from_query(pairs).unwrap();
        assert_eq!(options.solve.method, MethodName::Cg);
        assert_eq!(options.solve.tolerance, 1e-6);
        assert_eq!(options.stream.max_x_partial_entries, PartialXLimit::All);
    }

    #[test]
    fn live_or_swarm_enabled_makes_session_live() {
        let live = |pairs: &[(&'static str, &'static str)]| {
            RequestOptions::from_query(pairs.iter().copied()).unwrap().stream.live
        };
        assert!(live(&[("live", "true")]) && live(&[("swarm_enabled", "true")]));
        assert!(live(&[("live", "true"), ("swarm_enabled", "false")]));
        assert!(live(&[("swarm_enabled", "true"), ("live", "false")]));
        assert!(!live(&[("live", "false")]) && !live(&[]));
        let problem = RequestOptions::from_query([("live", "2")]).unwrap_err();
        assert_eq!(problem.errors[0].pointer, "?live");
    }

    #[test]
    fn swarm_agreement_is_a_positive_fraction() {
        let parse = |value| RequestOptions::from_query([("swarm_agreement", value)]);
        assert_eq!(parse("1").unwrap().stream.swarm_agreement, Some(1.0));
        for invalid in ["0", "-0.5", "95", "most"] {
            assert_eq!(parse(invalid).unwrap_err().errors[0].pointer, "?swarm_agreement");
        }
    }

    #[test]
    fn reports_all_invalid_parameters() {
        let pairs = [("method", "cq"), ("tolerance", "2"), ("colour", "red"), ("restart", "[")];
        let problem = RequestOptions::from_query(pairs).unwrap_err();
        let pointers: Vec<_> = problem.errors.iter().map(|entry| entry.pointer.as_str()).collect();
        assert_eq!(pointers, ["?method", "?restart", "?colour", "?tolerance"]);
    }
}
