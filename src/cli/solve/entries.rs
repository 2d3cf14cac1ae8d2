//! `weir solve --entries`: computes selected entries of `x`, and reports the error bound and method
//! of each.

use std::fmt::Write as _;
use std::process::ExitCode;
use std::time::Duration;

use weir_protocol::problem::warning::Warning;
use weir_protocol::queries::entries::{
    ComputedEntries, EntriesOptions, EntriesSource, MAX_ENTRIES, compute, to_json,
};
use weir_runtime::clock::Clock;
use weir_runtime::system_files::{BSource, read_system};
use weir_solver::advanced::Decimal;
use weir_solver::advanced::entries::{
    AccuracyTarget, BoundKind, EntryOptions, EntryOutcome, EntryResult,
};

use crate::cli::solve::{InputError, SolveArguments};
use crate::cli::text::{format_count, format_duration};
use crate::cli::{OutputFormat, fail};

/// Parses a relative accuracy in (0, 1).
pub(crate) fn parse_relative_accuracy(text: &str) -> Result<f64, String> {
    parse_number(text, "a number greater than 0 and less than 1", |value| {
        value > 0.0 && value < 1.0
    })
}

/// Parses a positive, finite absolute accuracy.
pub(crate) fn parse_absolute_accuracy(text: &str) -> Result<f64, String> {
    parse_number(text, "a finite number greater than 0", |value| value > 0.0 && value.is_finite())
}

/// Parses a confidence level of at least 0.5 and below 1.
pub(crate) fn parse_confidence(text: &str) -> Result<f64, String> {
    parse_number(text, "a number of at least 0.5 and less than 1", |value| {
        (0.5..1.0).contains(&value)
    })
}

fn parse_number(text: &str, expected: &str, is_valid: impl Fn(f64) -> bool) -> Result<f64, String> {
    let value = text.parse().ok().filter(|value| is_valid(*value));
    value.ok_or_else(|| format!("expected {expected}"))
}

/// Runs `weir solve --entries`. Exits with code 0 if every entry reaches the requested accuracy, 1
/// if one does not or the computation fails, and 2 for invalid input.
pub(crate) fn run(arguments: &SolveArguments) -> ExitCode {
    match query_entries(arguments) {
        Ok(response) => {
            let text = if arguments.json {
                String::from_utf8(to_json(&response)).expect("JSON is UTF-8")
            } else {
                to_text(&response)
            };
            outln!("{text}");
            ExitCode::from(u8::from(!response.is_accuracy_reached()))
        }
        Err(error @ InputError::EntryQuery(_)) => {
            // The input is valid, so this is a failed solve, which has another exit code.
            let _ = fail(OutputFormat::from_json_flag(arguments.json), &error);
            ExitCode::from(1)
        }
        Err(error) => fail(OutputFormat::from_json_flag(arguments.json), &error),
    }
}

fn query_entries(arguments: &SolveArguments) -> Result<ComputedEntries, InputError> {
    let entries = &arguments.entries.entries;
    if entries.len() > MAX_ENTRIES {
        return Err(InputError::TooManyEntries { max: MAX_ENTRIES, found: entries.len() });
    }
    arguments.check_stdin()?;
    if arguments.is_network() {
        return Err(InputError::EntriesWithNetwork);
    }

    let clock = Clock::system();
    let (system, b) = read_system(&arguments.matrix, arguments.b.as_deref())?;
    let order = system.order();
    if let Some(&entry) = entries.iter().find(|entry| **entry >= order) {
        return Err(InputError::NoSuchEntry { entry, order });
    }

    let started = clock.now();
    let elapsed = || clock.now().since(started);
    let options = options(arguments, arguments.options.memory_limit(&system)?);
    let mut computed =
        compute(system, entries, &options, &elapsed, &|| true).map_err(InputError::EntryQuery)?;

    if let BSource::Ones = b {
        let detail = "no right-hand side was given or found next to the matrix, so b is all ones";
        computed.warnings.push(Warning { pointer: String::new(), detail: detail.to_owned() });
    }
    Ok(computed)
}

fn options(arguments: &SolveArguments, max_memory_bytes: u64) -> EntriesOptions {
    let flags = &arguments.entries;
    let query = EntryOptions {
        accuracy: match flags.absolute_accuracy {
            Some(accuracy) => AccuracyTarget::Absolute(accuracy),
            None => AccuracyTarget::Relative(flags.accuracy),
        },
        failure_probability: flags.confidence.map_or(0.0, |confidence| 1.0 - confidence),
        seed: flags.seed,
        max_entries: flags.max_touched_entries.unwrap_or(u64::MAX),
        max_memory_bytes,
    };
    EntriesOptions {
        solver: query,
        time_budget: arguments.options.time_budget.unwrap_or(Duration::MAX),
    }
}

/// Renders the text output of `weir solve --entries`: each requested entry of `x` with its error
/// bound and the work it took. Has no trailing newline.
fn to_text(response: &ComputedEntries) -> String {
    let mut text = String::new();
    let mut line = |label: &str, value: &str| {
        writeln!(text, "{label:<17}{value}").expect("writing to a string cannot fail");
    };

    line(
        "system",
        &format!(
            "{} unknowns, {} nonzeros",
            format_count(response.unknowns),
            format_count(response.nonzeros)
        ),
    );
    if let EntriesSource::System { setup, .. } = &response.source {
        line("", &setup.description);
    }

    for (entry, elapsed) in &response.entries {
        line(&format!("x[{}]", entry.entry), &value_line(entry));
        line("", &work_line(entry, *elapsed));
        for reason in &entry.reasons {
            line("", reason);
        }
    }
    for warning in &response.warnings {
        line("note", &warning.detail);
    }
    line("time", &format_duration(response.elapsed));

    text.truncate(text.trim_end().len());
    text
}

fn work_line(entry: &EntryResult, elapsed: Duration) -> String {
    let format_total = |count: u64| format_count(usize::try_from(count).unwrap_or(usize::MAX));
    let touched = format_total(entry.touched_entries);
    let mut parts = vec![format!("{}: {touched} entries touched", entry.method.as_str())];
    for (count, label) in [(entry.pushes, "pushes"), (entry.walks, "walks")] {
        if count > 0 {
            parts.push(format!("{} {label}", format_total(count)));
        }
    }
    parts.push(format_duration(elapsed));
    parts.join(" · ")
}

fn value_line(entry: &EntryResult) -> String {
    let Some(value) = entry.value else {
        return format!("unknown: {}", describe_outcome(entry.outcome));
    };
    let bound = match entry.kind {
        BoundKind::None => "no error bound".to_owned(),
        BoundKind::Proven => format!("error at most {:.1e} (proven)", entry.bound),
        BoundKind::Estimated => format!("error about {:.1e} (estimated)", entry.bound),
        BoundKind::Probabilistic => {
            let percent = 100.0 * (1.0 - entry.failure_probability);
            format!("error at most {:.1e} with probability {} %", entry.bound, Decimal(percent))
        }
    };
    let value = Decimal(value);
    match entry.outcome {
        EntryOutcome::Reached => format!("{value:.16}  {bound}"),
        outcome => {
            format!("{value:.16}  {bound}; accuracy NOT reached: {}", describe_outcome(outcome))
        }
    }
}

fn describe_outcome(outcome: EntryOutcome) -> &'static str {
    match outcome {
        EntryOutcome::Reached => "accuracy reached",
        EntryOutcome::OverBudget => "work limit exceeded; increase --max-touched-entries",
        EntryOutcome::OutOfTime => "time budget exceeded; increase --time-budget",
        EntryOutcome::PrecisionLimit => {
            "limited by rounding error; relax --accuracy or --absolute-accuracy"
        }
        EntryOutcome::Unknown => {
            "the error cannot be bounded; omit --entries to solve the whole system"
        }
    }
}
