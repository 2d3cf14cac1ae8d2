//! The tables of `weir show`.

use std::time::Duration;

use serde::Serialize;
use weir_policy::reports::InputQuality;
use weir_protocol::alarms::Alarm;
use weir_protocol::status::SessionStatus;
use weir_solver::advanced::{ByteSize, Decimal};

use super::SessionView;
use crate::cli::text::{format_count, format_duration, format_share, plural, table};

pub(super) fn print(view: &SessionView, is_past: bool, rows: usize) {
    let status = &view.status;
    let solved = if view.converged { "solved" } else { "not solved" };
    let tense = if is_past { "was" } else { "is" };
    outln!("Session {} {tense} {solved} at version {}.", status.session_id, view.system_version.0);
    if let Some(reason) = status.unsolvable_reason.as_ref().filter(|_| !is_past) {
        outln!("{reason}");
    }
    if !is_past {
        print_status(status);
    }

    // The doubtful inputs come first, so that a long list does not hide them.
    let mut inputs = Vec::from_iter(&view.inputs);
    inputs.sort_by_key(|input| input.state == InputQuality::Good);
    let inputs = inputs.iter().map(|input| {
        let reporters =
            Vec::from_iter(input.reporters.iter().map(|reporter| reporter.node_id.as_str()));
        [
            input.name.clone(),
            word(&input.state),
            number(Some(input.value)),
            optional(input.time),
            reporters.join(", "),
        ]
    });
    section("Inputs", ["input", "state", "value", "time", "reporters"], 2, inputs, rows);

    let outputs = view.outputs.iter().map(|output| {
        [
            output.name.clone(),
            word(&output.state),
            number(output.value),
            number(output.min),
            number(output.max),
        ]
    });
    section(
        "Outputs that are not within their limits",
        ["output", "state", "value", "min", "max"],
        2,
        outputs,
        rows,
    );

    if !is_past {
        let agents = status.agents.iter().map(|agent| {
            let reports = format_count(agent.reports as usize);
            [
                agent.node_id.clone(),
                word(&agent.state),
                reports,
                agent.last_heard.to_string(),
                number(agent.deviation),
            ]
        });
        section(
            "Agents",
            ["agent", "state", "reports", "last heard", "deviation"],
            2,
            agents,
            rows,
        );
    }

    let alarms = view.alarms.iter().map(|alarm| alarm_cells(alarm));
    section("Latest alarms", ["alarm", "time", "version", "source", "change"], 5, alarms, rows);
}

fn print_status(status: &SessionStatus) {
    let edges = status.network.map_or(0, |network| network.edges);
    let size = [
        plural(status.unknowns, "unknown"),
        plural(edges, "edge"),
        plural(status.subscribers, "subscriber"),
    ];
    outln!("It is {}, with {}.", word(&status.state), size.join(", "));

    let solver_time = format_duration(Duration::from_secs_f64(status.solver_time_ms / 1e3));
    outln!(
        "Solver time: {solver_time}, and {} of a core in the last minute.",
        format_share(status.solver_load)
    );
    if let Some(history) = status.history {
        let period = jiff::SignedDuration::from_millis(history.duration_ms.cast_signed());
        outln!("History: {period:#}, up to {}.", ByteSize(history.max_bytes));
    }
    if status.agents_unavailable {
        outln!("warning: the session is too busy to list its agents");
    }
}

pub(super) fn alarm_cells(alarm: &Alarm) -> [String; 5] {
    let version = alarm.system_version.0.to_string();
    [
        alarm.id.to_string(),
        alarm.time.to_string(),
        version,
        optional(alarm.source.as_ref()),
        alarm.describe(),
    ]
}

/// Prints at most `max_rows` of `rows`. The first `text_columns` are aligned left.
fn section<const COLUMNS: usize>(
    title: &str,
    header: [&str; COLUMNS],
    text_columns: usize,
    rows: impl ExactSizeIterator<Item = [String; COLUMNS]>,
    max_rows: usize,
) {
    let count = rows.len();
    let mut table = table(header);
    table.align_left(text_columns);
    table.add_rows(rows.take(max_rows));
    if count == 0 {
        outln!("\n{title}: none");
    } else if count <= max_rows {
        outln!("\n{title}\n{}", table.trim_fmt());
    } else {
        outln!(
            "\n{title} ({max_rows} of {}; use --rows for more)\n{}",
            format_count(count),
            table.trim_fmt()
        );
    }
}

/// Returns the name that an enum has in JSON.
fn word(value: &impl Serialize) -> String {
    serde_json::json!(value).as_str().unwrap_or_default().to_owned()
}

fn number(value: Option<f64>) -> String {
    optional(value.map(Decimal))
}

fn optional(value: Option<impl ToString>) -> String {
    value.map_or("-".to_owned(), |value| value.to_string())
}
