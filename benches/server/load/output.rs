//! The lines that the load benchmarks print.

use crate::open_loop::{Failure, Outcome};

pub(super) fn print_outcomes<T>(name: &str, outcomes: &[Outcome<T>]) {
    let count = |failure: Option<Failure>| {
        outcomes.iter().filter(|outcome| outcome.result.as_ref().err() == failure.as_ref()).count()
    };
    let completed = count(None);
    let rejected = count(Some(Failure::Rejected));
    let unfinished = count(Some(Failure::Unfinished));
    println!("{name}: {completed} completed, {rejected} rejected, {unfinished} unfinished");
}

/// Prints a row of the throughput table. A target is met within 1%, because the requests that are
/// in flight at the end keep an achieved rate below the offered rate.
pub(super) fn print_row(name: &str, target: f64, offered: Option<usize>, achieved: Option<f64>) {
    let met = if achieved.is_some_and(|rate| rate >= 0.99 * target) { "yes" } else { "no" };
    let offered = offered.map_or("-".to_owned(), |count| count.to_string());
    let achieved = achieved.map_or("no response".to_owned(), |rate| format!("{rate:.0}"));
    println!("| {name} | {target} | {offered} | {achieved} | {met} |");
}
