//! Tests of the encoding of every frame type.

use std::collections::BTreeSet;
use std::sync::Arc;

use weir_http::router::OPENAPI_DOCUMENT;
use weir_protocol::stream::format::StreamFormat;
use weir_protocol::stream::frame::{Frame, FrameBody, Solution};
use weir_protocol::stream::frame_encoder::{FrameEncoder, shared_text};
use weir_protocol::stream::ndjson;
use weir_protocol::stream::published_frames::PublishedFrames;
use weir_swarm::message::{CallId, Message, Response};

use super::example_frames::{all_bodies, frame, opened, outputs, update};
use crate::support::http::contract::check_frame;

fn line(frame: &Frame) -> Vec<u8> {
    let mut line = vec![];
    ndjson::write_line(&mut line, frame);
    line
}

#[test]
fn every_frame_is_one_line_of_json() {
    let mut lines = String::new();
    let mut types = BTreeSet::new();
    for (position, body) in all_bodies().enumerate() {
        let line = line(&frame(position as u64 + 1, body));
        let text = std::str::from_utf8(&line).unwrap();
        assert_eq!(text.find('\n'), Some(text.len() - 1));
        let value: serde_json::Value = serde_json::from_str(text).unwrap();
        assert_eq!(value["sequence"], position as u64 + 1);
        check_frame(&value);
        types.insert(value["type"].to_string());
        lines.push_str(&without_analysis(text, &value));
    }
    let documented =
        OPENAPI_DOCUMENT["components"]["schemas"]["Frame"]["oneOf"].as_array().unwrap();
    assert_eq!(types.len(), documented.len(), "every frame type has an example");
    insta::assert_snapshot!(lines);
}

/// Redacts the analysis in `line`, because it has its own tests. First asserts that it is the
/// complete analysis of the example system and the last field.
fn without_analysis(line: &str, value: &serde_json::Value) -> String {
    let Some((before, analysis)) = line.split_once("\"analysis\":") else {
        return line.to_owned();
    };
    let FrameBody::SessionOpened(opened) = opened() else {
        unreachable!("`opened` returns a `SessionOpened` frame")
    };
    let expected = serde_json::to_string(opened.analysis.as_ref()).unwrap();
    assert_eq!(analysis, format!("{expected}}}\n"));
    assert_eq!(
        (&value["analysis"]["order"], &value["analysis"]["nonzeros"]),
        (&2.into(), &3.into())
    );
    format!("{before}\"analysis\":[redacted]}}\n")
}

#[test]
fn hand_written_updates_equal_the_derived_form() {
    let mut compared = 0;
    for body in all_bodies() {
        let FrameBody::IterationUpdate(update) = body.clone() else { continue };

        let derived = serde_json::to_string(&update).unwrap();
        let line = String::from_utf8(line(&frame(1, body))).unwrap();
        let (_envelope, fields) = line.trim_end().split_once(r#""system_version":0,"#).unwrap();
        // This field is only sent to clients if it is empty.
        let no_vote = r#""swarm_consensus":{"participating_nodes":null,"agreement_level":null},"#;
        assert_eq!(fields.replace(no_vote, ""), &derived[1..]);
        compared += 1;
    }
    assert_eq!(compared, 3);
}

#[test]
fn frames_written_in_chunks_equal_the_whole_line() {
    for body in all_bodies() {
        let chunks = encode_chunks(body.clone(), StreamFormat::Ndjson, 1);
        assert_eq!(chunks.concat(), line(&frame(7, body)));
    }
}

#[test]
fn floats_round_trip_exactly() {
    let line = line(&frame(1, update(64)));
    let value: serde_json::Value = serde_json::from_slice(&line).unwrap();
    let values: Vec<f64> = serde_json::from_value(value["x_partial"]["values"].clone()).unwrap();
    let expected: Vec<f64> = (0..64).map(|index| 1.0 / f64::from(index + 3)).collect();
    assert_eq!(values, expected);
}

/// Encodes a frame in chunks of about `chunk_bytes` bytes.
fn encode_chunks(body: FrameBody, format: StreamFormat, chunk_bytes: usize) -> Vec<Vec<u8>> {
    let mut encoder = FrameEncoder::new(Arc::new(frame(7, body)), format);
    let mut chunks = Vec::new();
    loop {
        let mut out = Vec::new();
        let done = encoder.append(&mut out, chunk_bytes);
        chunks.push(out);
        if done {
            return chunks;
        }
    }
}

/// Encodes a frame in chunks, checks their sizes, and returns their concatenation.
fn encode(body: FrameBody, format: StreamFormat, chunk_bytes: usize) -> Vec<u8> {
    let chunks = encode_chunks(body, format, chunk_bytes);
    for out in &chunks {
        assert!(
            out.len() < chunk_bytes + 64 || out.len() < 2_000,
            "a chunk is much larger than requested"
        );
    }
    chunks.concat()
}

fn solution(entries: u32) -> FrameBody {
    FrameBody::Solution(Solution {
        missed_feed_updates: false,
        doubtful_inputs: 0,
        residual_is_bound: false,
        accuracy: None,
        iteration: 1,
        residual_norm: 0.0,
        relative_residual: 0.0,
        converged: true,
        unknowns: entries,
        indices: None,
        labels: None,
        x: Arc::new((0..entries).map(|entry| 1.0 / f64::from(entry + 1)).collect()),
    })
}

#[test]
fn published_batch_is_the_concatenation_of_its_frames() {
    let bodies = || [update(3), update(700), FrameBody::Outputs(outputs()), update(0)];
    let batch = PublishedFrames::new(bodies().map(|body| Arc::new(frame(7, body))).to_vec());
    for format in [StreamFormat::Ndjson, StreamFormat::Sse, StreamFormat::Messages] {
        let expected = bodies().map(|body| encode(body, format, 1 << 20)).concat();
        assert_eq!(shared_text(&batch, format).unwrap(), &expected, "{format:?}");
    }
}

#[test]
fn chunked_outputs_equal_the_whole_line() {
    let mut watched = outputs();
    watched.outputs = vec![watched.outputs[0].clone(); 100];
    let whole = Arc::new(frame(7, FrameBody::Outputs(watched)));
    assert_eq!(encode(whole.body.clone(), StreamFormat::Ndjson, 100), line(&whole));
    assert_eq!(shared_text(&PublishedFrames::new(vec![whole]), StreamFormat::Ndjson), None);
}

#[test]
fn chunked_solution_equals_the_whole_line() {
    for entries in [0, 1, 2, 5_000] {
        let whole = line(&frame(7, solution(entries)));
        for chunk_bytes in [1, 100, 16_384, 10_000_000] {
            assert_eq!(encode(solution(entries), StreamFormat::Ndjson, chunk_bytes), whole);
        }
    }
}

#[test]
fn chunked_update_equals_the_whole_line() {
    for entries in [0, 1, 2_048, 2_049, 5_000] {
        let whole = line(&frame(7, update(entries)));
        for chunk_bytes in [1, 100, 16_384, 10_000_000] {
            let chunks = encode_chunks(update(entries), StreamFormat::Ndjson, chunk_bytes);
            assert!(chunks.concat() == whole, "{entries} entries in chunks of {chunk_bytes} bytes");
            let is_split = entries > 2_048 && chunk_bytes < whole.len();
            assert_eq!(
                chunks.len() > 1,
                is_split,
                "{entries} entries in chunks of {chunk_bytes} bytes"
            );
        }
    }
}

#[test]
fn chunked_sse_event_has_one_header_and_terminator() {
    let line = line(&frame(7, update(5_000)));
    let event = String::from_utf8(encode(update(5_000), StreamFormat::Sse, 16_384)).unwrap();
    let (header, data) = event.split_once("data: ").unwrap();
    assert_eq!(header.lines().count(), 2, "{header}");
    assert_eq!(data.as_bytes(), [&line[..], b"\n"].concat());
}

#[test]
fn million_entry_update_respects_chunk_size() {
    let chunks = encode_chunks(update(1_000_000), StreamFormat::Ndjson, 16_384);
    let longest = chunks.iter().map(Vec::len).max().unwrap();
    assert!(longest < 16_384 + 512, "the largest chunk has {longest} bytes");
    let value: serde_json::Value = serde_json::from_slice(&chunks.concat()).unwrap();
    assert_eq!(value["x_partial"]["indices"].as_array().unwrap().len(), 1_000_000);
    assert_eq!(value["x_partial"]["values"][999_999], 1.0 / 1_000_002.0);
    assert_eq!(value["performance"]["flops"], 1_500_000);
}

#[test]
fn sse_event_has_name_id_and_data() {
    for body in [update(2), solution(3)] {
        let name = body.type_name();
        let line = line(&frame(7, body.clone()));
        let event = String::from_utf8(encode(body, StreamFormat::Sse, 100)).unwrap();
        let expected = format!(
            "event: {name}\nid: 01234567-89ab-8def-8123-456789abcdef:7\ndata: {}\n",
            std::str::from_utf8(&line).unwrap()
        );
        assert_eq!(event, expected);
    }
}

#[test]
fn every_frame_round_trips_between_nodes() {
    for body in all_bodies() {
        let sent = Message::Reply(CallId(1), Ok(Response::Frames(vec![Arc::new(frame(7, body))])));
        assert_eq!(Message::from_bytes(&sent.to_bytes(usize::MAX).unwrap()), Ok(sent));
    }
}

#[test]
fn chunked_labels_equal_the_whole_line() {
    let labels = Vec::from_iter((0..900).map(|index| format!("\"{index}")));
    for mut body in [solution(900), update(900)] {
        match &mut body {
            FrameBody::Solution(solution) => solution.labels = Some(Arc::new(labels.clone())),
            FrameBody::IterationUpdate(update) => {
                update.x_partial.unknowns = Some(900);
                update.x_partial.labels = (0..).zip(labels.clone()).collect();
            }
            _ => unreachable!(),
        }

        let whole = line(&frame(7, body.clone()));
        let parsed: serde_json::Value = serde_json::from_slice(&whole).unwrap();
        assert!(parsed.to_string().contains(r#""\"899""#));
        for chunk_bytes in [1, 1_000] {
            assert_eq!(encode(body.clone(), StreamFormat::Ndjson, chunk_bytes), whole);
        }
    }
}
