//! Encodes frames as NDJSON, one line each.
//!
//! The envelope, iteration updates and the entries of a solution are written by hand, because they
//! make up nearly all bytes of a stream and are written in chunks. Everything else is derived from
//! the types in `frame`.

use std::sync::Arc;

use weir_solver::ErrorBound;

use crate::json::{JsonObject, write_f64, write_u64};
use crate::stream::frame::{
    Frame, FrameBody, IterationUpdate, LastVerification, LiveStatus, Performance, SettledVersion,
    Solution, StrategyStats, XPartial,
};

/// Appends the frame as one line, including the newline. A solution with n entries takes about 20 n
/// bytes, so stream it with [`FrameEncoder`](crate::stream::frame_encoder::FrameEncoder) instead.
pub fn write_line(out: &mut Vec<u8>, frame: &Frame) {
    write_frame(out, frame);
    out.push(b'\n');
}

/// Appends the frame as a single-line JSON object, without a newline.
pub fn write_frame(out: &mut Vec<u8>, frame: &Frame) {
    let mut object = open_envelope(out, frame);
    match &frame.body {
        FrameBody::SessionOpened(opened) => object.fields(opened),
        FrameBody::Prepared(prepared) => object.fields(prepared),
        FrameBody::IterationUpdate(update) => write_update(&mut object, update),
        FrameBody::CostsAccepted(accepted) => object.fields(accepted),
        FrameBody::AgentChanged(change) => object.fields(change),
        FrameBody::MethodChanged(change) => object.fields(change),
        FrameBody::Correction(correction) => object.fields(correction),
        FrameBody::ConvergenceSignal(signal) => object.fields(signal),
        FrameBody::VerificationResult(result) => object.fields(result),
        FrameBody::Solution(solution) | FrameBody::Snapshot(solution) => {
            write_solution_fields(&mut object, solution);
            object.array("x", solution.x.iter(), |out, &value| write_f64(out, value));
            if let Some(labels) = &solution.labels {
                object.value("labels", labels);
            }
            &mut object
        }
        FrameBody::Outputs(watched) => object.fields(watched),
        FrameBody::Alarms(list) => object.fields(list),
        FrameBody::Estimates(estimates) => object.fields(estimates),
        FrameBody::Gap(gap) => object.fields(gap),
        FrameBody::SystemReplaced(replaced) => object.fields(replaced),
        FrameBody::Restored(restored) => object.fields(restored),
        FrameBody::Durability(changed) => object.fields(changed),
        FrameBody::Heartbeat(heartbeat) => object.fields(heartbeat),
        FrameBody::Error { problem } => object.value("problem", problem),
        FrameBody::End(end) => object.fields(end),
    };
    object.close();
}

/// Appends the start of a solution frame, up to and including `"x":[`.
pub(crate) fn write_solution_head(out: &mut Vec<u8>, frame: &Frame, solution: &Solution) {
    let mut object = open_envelope(out, frame);
    write_solution_fields(&mut object, solution);
    object.key("x").push(b'[');
}

/// Writes all fields of a solution except `x` and `labels`.
fn write_solution_fields(object: &mut JsonObject<'_>, solution: &Solution) {
    // The derived serializer writes a copy without the arrays, and the empty `x` is removed again.
    let indices = solution.indices.clone();
    object.fields(&Solution {
        indices,
        accuracy: None,
        x: Arc::default(),
        labels: None,
        ..*solution
    });
    object.remove_last(r#","x":[]"#);
    if let Some(accuracy) = &solution.accuracy {
        object.fields(accuracy);
    }
}

/// Appends the start of an iteration update, up to and including `"x_partial":{"indices":[`.
pub(crate) fn write_update_head(out: &mut Vec<u8>, frame: &Frame, update: &IterationUpdate) {
    let mut object = open_envelope(out, frame);
    object.integer("iteration", update.iteration);
    JsonObject::open(object.key("x_partial")).key("indices").push(b'[');
}

/// Appends the rest of an iteration update, after its last value.
pub(crate) fn write_update_tail(out: &mut Vec<u8>, update: &IterationUpdate) {
    out.push(b']');
    let mut x_partial = JsonObject::resume(out);
    write_partial_state(&mut x_partial, &update.x_partial);
    x_partial.close();
    let mut object = JsonObject::resume(out);
    write_update_state(&mut object, update);
    object.close();
}

pub(crate) fn open_envelope<'a>(out: &'a mut Vec<u8>, frame: &Frame) -> JsonObject<'a> {
    let Frame { session_id: _, name: _, sequence, timestamp, system_version, body } = frame;
    let mut object = JsonObject::open(out);

    object
        .plain_text("type", body.type_name().as_bytes())
        .plain_text("session_id", frame.session_name().as_str().as_bytes())
        .integer("sequence", sequence.0)
        .plain_text("timestamp", &timestamp.to_rfc3339())
        .integer("system_version", system_version.0);
    object
}

fn write_update<'o, 'a>(
    object: &'o mut JsonObject<'a>,
    update: &IterationUpdate,
) -> &'o mut JsonObject<'a> {
    let XPartial { indices, values, labels, .. } = &update.x_partial;
    object.integer("iteration", update.iteration).object("x_partial", |object| {
        object.array("indices", indices, |out, &index| write_u64(out, u64::from(index)));
        object.array("values", values, |out, &value| write_f64(out, value));
        if !labels.is_empty() {
            object.value("labels", labels);
        }
        write_partial_state(object, &update.x_partial);
    });
    write_update_state(object, update);
    object
}

/// Writes the fields of `x_partial` that follow its arrays.
fn write_partial_state(object: &mut JsonObject<'_>, x_partial: &XPartial) {
    if let Some(unknowns) = x_partial.unknowns {
        object.integer("unknowns", unknowns.into());
    }
    object.boolean("truncated", x_partial.truncated);
}

/// Writes the fields of an iteration update that follow `x_partial`.
fn write_update_state(object: &mut JsonObject<'_>, update: &IterationUpdate) {
    let IterationUpdate {
        iteration: _,
        x_partial: _,
        residual_norm,
        relative_residual,
        convergence_rate,
        skipped,
        performance,
        live,
        verification,
        swarm_consensus,
    } = update;
    let Performance { iteration_time_ms, memory_usage_mb, flops } = performance;
    object
        .number("residual_norm", *residual_norm)
        .number("relative_residual", *relative_residual)
        .optional_number("convergence_rate", *convergence_rate)
        .integer("skipped", *skipped);

    object.object("performance", |object| {
        object
            .number("iteration_time_ms", *iteration_time_ms)
            .number("memory_usage_mb", *memory_usage_mb)
            .integer("flops", *flops);
    });
    if let Some(live) = live {
        write_live(object, live);
    }
    let LastVerification { verified, score, checked_version, checked_iteration } = verification;
    object
        .value("swarm_consensus", swarm_consensus)
        .value("verified", verified)
        .optional_number("verification_score", *score);
    if let Some((version, iteration)) = checked_version.zip(*checked_iteration) {
        object.integer("checked_version", version.0).integer("checked_iteration", iteration);
    }
}

fn write_live(object: &mut JsonObject<'_>, live: &LiveStatus) {
    let LiveStatus {
        converged,
        missed_feed_updates,
        doubtful_inputs,
        residual_is_bound,
        settled,
        strategy,
        error_bound,
    } = live;

    object.boolean("converged", *converged);
    if *missed_feed_updates {
        object.boolean("missed_feed_updates", true);
    }
    if *doubtful_inputs > 0 {
        object.integer("doubtful_inputs", *doubtful_inputs as u64);
    }
    if *residual_is_bound {
        object.boolean("residual_is_bound", true);
    }

    if let Some(SettledVersion { version, residual_norm }) = settled {
        object
            .integer("settled_version", version.0)
            .number("settled_residual_norm", *residual_norm);
    }

    if let Some(StrategyStats { name, predicted_ms, elapsed_ms, touched_entries }) = strategy {
        object.object("strategy", |object| {
            object
                .text("name", name.as_str())
                .number("predicted_ms", *predicted_ms)
                .number("elapsed_ms", *elapsed_ms)
                .integer("touched_entries", *touched_entries);
        });
    }

    let ErrorBound { kind, absolute, relative } = error_bound;
    object.object("error_bound", |object| {
        object.text("kind", kind.as_str());
        if absolute.is_finite() {
            object.number("absolute", *absolute);
        }
        object.optional_number("relative", *relative);
    });
}
