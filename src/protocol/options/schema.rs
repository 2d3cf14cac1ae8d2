//! The schemas of options, by their names: the same in a JSON body, in an uploaded part and in an address.

use serde_json::{Map, Value, json};
use weir_solver::{MethodName, PreconditionerName, SolveOptions, Sweep};

use crate::policy::cost_merge::CostAggregation;
use crate::policy::verification::INTERVAL;
use crate::protocol::feeds::{FOLLOWED_MAX, name_schema};
use crate::protocol::schema::{Components, or_null, said};
use crate::protocol::stream_options::{FLUSH_INTERVAL_MAX, TIME_BUDGET_MAX};

/// What each option may be, apart from `null`, which leaves the default.
pub fn options(components: &mut Components) -> Map<String, Value> {
    let SolveOptions {
        tolerance,
        update_tolerance,
        iterations_max,
        damping,
        restart,
        memory_bytes_max,
        ..
    } = SolveOptions::default();
    let whole = |from: u64, default: Value, description: &str| {
        json!({
            "type": "integer", "minimum": from, "maximum": u64::MAX, "default": default,
            "description": description,
        })
    };
    let flag = |default: bool, description: &str| json!({ "type": "boolean", "default": default, "description": description });
    let milliseconds = |longest: std::time::Duration, description: &str| {
        let longest = longest.as_millis() as u64;
        json!({ "type": "integer", "minimum": 1, "maximum": longest, "description": description })
    };
    let either = |word: &str, number: Value, description: &str| {
        json!({
            "anyOf": [number, { "type": "string", "enum": [word] }], "description": description,
        })
    };
    let feeds = json!({
        "type": "array", "items": name_schema(), "maxItems": FOLLOWED_MAX,
        "description": "The feeds whose updates the session gets. They make it `live`.",
    });
    let options = json!({
        "method": components.add::<MethodName>(),
        "preconditioner": said(
            &components.add::<PreconditionerName>(),
            "By default what suits. `ilu` is ILU(0), and IC(0) in `cg`. `amg` is multigrid, for heat, \
             networks, diffusion and the like.",
        ),
        "sweep": components.add::<Sweep>(),
        "tolerance": {
            "type": "number", "exclusiveMinimum": 0, "exclusiveMaximum": 1, "default": tolerance,
            "description": "Solved when `‖b − A x‖₂` is at most this fraction of `‖b‖₂` and each row is solved by its own scale, \
                            or when the residual is at the rounding floor.",
        },
        "update_tolerance": {
            "type": "number", "minimum": 0, "exclusiveMaximum": 1, "default": update_tolerance,
            "description": "Live sessions only: after an update, the residual of each row is at most this fraction of the \
                            update's mean absolute change, or at the rounding floor. 0 disables this criterion: updates \
                            are then cheaper, and those below `tolerance` do not move `x`.",
        },
        "max_iterations": whole(1, json!(iterations_max), "Of all methods together."),
        "damping": {
            "type": "number", "exclusiveMinimum": 0, "exclusiveMaximum": 2, "default": damping,
            "description": "The weight of a step of `jacobi` or `gauss_seidel`.",
        },
        "restart": {
            "type": "integer", "minimum": 1, "maximum": 1_000, "default": restart,
            "description": "The length of the basis of `gmres`.",
        },
        "auto_correction": flag(true, "Whether a solve that goes astray may be corrected, with another method if need be."),
        "memory_bytes_max": whole(1, json!(memory_bytes_max), "A method that would need more for factors, basis and vectors is refused."),
        "time_budget_ms": milliseconds(TIME_BUDGET_MAX, "The solve ends when it has run this long. Looked at between steps."),
        "x_partial_max": either(
            "all",
            json!({ "type": "integer", "minimum": 0, "maximum": u32::MAX }),
            "Most entries of `x` in an update; 16 by default. With `all` the updates alone keep a copy of `x` complete.",
        ),
        "update_every": either(
            "auto",
            json!({ "type": "integer", "minimum": 1, "maximum": u64::MAX }),
            "Iterations from one update to the next. `auto`: as often as measuring costs little.",
        ),
        "include_solution": flag(true, "Whether the whole of `x` is sent before the end."),
        "flush_interval_ms": milliseconds(
            FLUSH_INTERVAL_MAX,
            "Gathers frames for this long before they are written: fewer writes, later news.",
        ),
        "feeds": feeds,
        "linger_ms": milliseconds(
            TIME_BUDGET_MAX,
            "How long a session that was opened by its listener waits for it to come back.",
        ),
        "cost_aggregation": {
            "type": "string",
            "enum": CostAggregation::ALL.map(CostAggregation::as_str),
            "default": CostAggregation::default().as_str(),
            "description": "How a live session merges the values that agents report for an entry of `b`.",
        },
        "live": flag(false, "Whether the session stays when it is solved, and takes changes."),
        "swarm_enabled": flag(false, "As `live`, and validators certify the solved states."),
        "verification_enabled": flag(true, "Whether the session checks its states unasked."),
        "verification_interval": whole(1, json!(INTERVAL.get()), "Iterations between such checks, to begin with: fewer after a state that failed, more after one that passed."),
    });
    options.as_object().cloned().unwrap_or_default()
}

/// Adds `Options`, the object.
pub fn add_options(components: &mut Components) {
    let options = options(components).into_iter();
    let members: Map<String, Value> =
        options.map(|(name, schema)| (name, or_null(schema))).collect();
    components.insert(
        "Options",
        json!({
            "type": "object",
            "description": "How to solve and how to announce it. Unknown members are ignored, with a \
                            warning in the first frame.",
            "properties": members,
        }),
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_option_that_is_read_is_described() {
        let described = options(&mut Components::default());
        let mut read = super::super::OPTIONS;
        read.sort_unstable();
        assert!(described.keys().eq(read), "{:?}", described.keys());
    }
}
