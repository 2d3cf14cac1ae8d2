//! Invariants that the input decoders must satisfy for arbitrary bytes: nothing panics, accepted
//! input is well formed, well-formed data round-trips bit for bit, and every rejection has an error
//! message.

#![allow(dead_code, reason = "each fuzz target uses only one decoder")]

use std::pin::pin;
use std::sync::LazyLock;
use std::task::{Context, Poll, Waker};

use actix_web::http::header::HeaderValue;
use weir_formats::matrix_file::read_b;
use weir_formats::matrix_market::{ReadLimits, read_matrix, write_matrix, write_vector};
use weir_http::access::{Authenticator, Credential, KeySource};
use weir_policy::ids::SessionId;
use weir_policy::verification::MAX_PROBES;
use weir_protocol::access_file::AccessSettings;
use weir_protocol::costs::{
    CostBody, CostOutcome, CostUpdate, InvalidUpdate, Line, LineBuffer, MAX_EDITS, MAX_NAME_BYTES,
    ParsedUpdate, read_body, read_line, write_acknowledgement, write_acknowledgements,
};
use weir_protocol::problem::Problem;
use weir_protocol::solve::SolveRequest;
use weir_protocol::solve::options::RequestOptions;
use weir_protocol::verification::{MAX_ROWS, RowSelection, VerifyRequest};
use weir_runtime::clock::Clock;
use weir_session::prepared::PreparedSession;
use weir_solver::advanced::{Edit, LinearSystem, Rows, SolverExt, assemble};
use weir_solver::{Change, CsrMatrix, Update};
use weir_swarm::chunk::ChunkReader;
use weir_swarm::message::Message;

/// Limits that are low enough to bound the fuzzer's memory and for the fuzzer to reach them.
const LIMITS: ReadLimits = ReadLimits { max_order: 1 << 20, max_entries: 1 << 20 };
/// The only API key that the fuzzed authenticator accepts.
const API_KEY: &str = "weir_fuzz";
/// Expected length of a right-hand side.
const ORDER: usize = 3;

/// Parses `bytes` both as a matrix and as a right-hand side. Returns `true` if either is accepted.
pub(crate) fn matrix_market(bytes: &[u8]) -> bool {
    let matrix = match read_matrix(bytes, LIMITS) {
        Ok(parsed) => {
            let rows = parsed.rows;
            let cols = parsed.cols;
            match assemble(rows, cols, parsed.arrays) {
                Ok(matrix) => {
                    assert_eq!((matrix.rows(), matrix.cols()), (rows, cols));
                    assert_well_formed(&matrix);
                    assert_round_trip(&matrix);
                    true
                }
                Err(errors) => {
                    assert!(!errors.is_empty(), "a rejection must list at least one error");
                    false
                }
            }
        }
        Err(error) => {
            assert!(!error.to_string().is_empty());
            false
        }
    };
    let b = match read_b(bytes, ORDER) {
        Ok(values) => {
            assert_eq!(values.len(), ORDER);
            assert!(values.iter().all(|value| value.is_finite()));
            let mut text = vec![];
            write_vector(&mut text, &values, &[]).expect("writing to a `Vec` cannot fail");
            let reparsed = read_b(&text[..], ORDER).expect("the written vector can be parsed");
            assert!(reparsed.iter().zip(&values).all(|(a, b)| a.to_bits() == b.to_bits()));
            true
        }
        Err(error) => {
            assert!(!error.to_string().is_empty());
            false
        }
    };
    matrix || b
}

/// Parses `bytes` as a solve request and prepares its session. Returns `true` if it is accepted.
pub(crate) fn json_system(bytes: &[u8]) -> bool {
    try_prepare(SolveRequest::from_json(bytes))
}

/// Separates the matrix from the right-hand side in the input of [`upload`].
const PART_SEPARATOR: &[u8] = b"\n--\n";

/// Parses `bytes` as an uploaded matrix, optionally followed by a `--` line and a right-hand side,
/// and prepares its session. Returns `true` if it is accepted.
pub(crate) fn upload(bytes: &[u8]) -> bool {
    let end = bytes.windows(PART_SEPARATOR.len()).position(|window| window == PART_SEPARATOR);
    let (matrix, vector) = match end {
        Some(end) => (&bytes[..end], Some(&bytes[end + PART_SEPARATOR.len()..])),
        None => (bytes, None),
    };
    try_prepare(SolveRequest::from_files(matrix, vector, RequestOptions::default()))
}

/// Parses `bytes` as a verification request. Returns `true` if it is accepted.
pub(crate) fn verify(bytes: &[u8]) -> bool {
    match VerifyRequest::from_json(bytes) {
        Ok(VerifyRequest { selection: RowSelection::Rows(rows), .. }) => {
            assert!((1..=MAX_ROWS).contains(&rows.len()));
            true
        }
        Ok(VerifyRequest { selection: RowSelection::Probes(probes), .. }) => {
            assert!((1..=MAX_PROBES).contains(&probes.unwrap_or(1)));
            true
        }
        Ok(VerifyRequest { selection: RowSelection::All, .. }) => true,
        Err(problem) => {
            assert_valid_problem(&problem);
            false
        }
    }
}

/// Maximum line length of an update stream, low enough for the fuzzer to reach it.
const MAX_LINE_BYTES: usize = 512;

/// Parses `bytes` both as a cost update body and as an NDJSON stream of updates. Returns `true` if
/// any update is accepted.
pub(crate) fn costs(bytes: &[u8]) -> bool {
    let session = Some(SessionId::from_random_bits(1).into());
    let mut any_accepted = false;

    match read_body(bytes, session) {
        Ok(CostBody::One(update)) => {
            assert_valid_update(&update);
            assert_eq!(
                read_line(bytes, session),
                Ok(update),
                "a single update parses the same as a line"
            );
            any_accepted = true;
        }
        Ok(CostBody::Array(updates)) => {
            let outcomes: Vec<_> = updates.into_iter().map(outcome_for).collect();
            any_accepted |= outcomes.iter().any(|(_, outcome)| is_accepted(outcome));
            let mut text = vec![];
            write_acknowledgements(&mut text, &outcomes);
            let document: serde_json::Value =
                serde_json::from_slice(&text).expect("the response is valid JSON");
            let results = document["results"]
                .as_array()
                .expect("an array of updates gets an array of results");
            assert_eq!(results.len(), outcomes.len());
        }
        Err(problem) => assert_valid_problem(&problem),
    }

    let mut buffer = LineBuffer::new(MAX_LINE_BYTES);
    let mut last = 0;
    let mut line = |line: Line<'_>| {
        assert!(line.number > last, "line numbers must increase");
        last = line.number;
        let Some(text) = line.text else { return };
        assert!(text.len() <= MAX_LINE_BYTES);
        assert!(!text.contains(&b'\n'));
        let (receipt, outcome) = outcome_for(read_line(text, session));
        any_accepted |= is_accepted(&outcome);
        let mut text = vec![];
        write_acknowledgement(&mut text, Some(line.number), &receipt, &outcome);
        assert!(!text.contains(&b'\n'), "an acknowledgement is one line");
        serde_json::from_slice::<serde_json::Value>(&text).expect("the response is valid JSON");
    };

    for chunk in bytes.chunks(37) {
        buffer.feed(chunk, &mut line);
    }
    buffer.finish(&mut line);
    any_accepted
}

fn is_accepted(outcome: &CostOutcome) -> bool {
    matches!(outcome, CostOutcome::Accepted(..))
}

fn outcome_for(parsed: ParsedUpdate) -> (weir_protocol::costs::Receipt, CostOutcome) {
    match parsed {
        Ok(update) => {
            assert_valid_update(&update);
            (update.receipt, CostOutcome::Accepted(weir_policy::ids::SystemVersion(1), None))
        }
        Err(invalid) => {
            let InvalidUpdate { receipt, problem } = *invalid;
            assert_valid_problem(&problem);
            (receipt, CostOutcome::Rejected(Box::new(problem)))
        }
    }
}

fn assert_valid_update(update: &CostUpdate) {
    let CostUpdate { delta: changes, source, receipt, .. } = update;
    assert!(changes.len() <= MAX_EDITS);
    assert!(receipt.counts.delta_costs <= changes.b().len());
    assert_finite(changes);
    if let Some(source) = source {
        assert!((1..=MAX_NAME_BYTES).contains(&source.node.len()));
    }
}

fn assert_finite(update: &Update) {
    fn check<Index>(edit: &Edit<Index>) {
        let (Change::Set(value) | Change::Add(value)) = edit.change;
        assert!(value.is_finite());
        assert!(edit.old_value.is_none_or(f64::is_finite));
    }
    for edit in update.b().iter() {
        check(edit);
    }
    for edit in update.entries().iter() {
        check(edit);
    }
}

/// Parses the first line as an `Authorization` header, the second as a URL query, and the rest as
/// `access.yaml`. Returns `true` if the request is authenticated or the file is usable.
///
/// Asserts that no credential other than [`API_KEY`] is accepted.
pub(crate) fn access(bytes: &[u8]) -> bool {
    static AUTHENTICATOR: LazyLock<Authenticator> = LazyLock::new(|| {
        let source = KeySource { key: Some(API_KEY.to_owned()), ..KeySource::default() };
        Authenticator::new(source, [7; 32].into(), Clock::system())
            .expect("an API key is configured")
    });

    let mut lines = bytes.splitn(3, |byte| *byte == b'\n');
    let [header, query, file] = [(); 3].map(|()| lines.next().unwrap_or_default());
    let header = HeaderValue::from_bytes(header).ok().filter(|header| !header.is_empty());
    let query = String::from_utf8_lossy(query);

    let is_authenticated = match Credential::from_request_parts(header.as_ref(), &query) {
        Ok(Some(credential)) => {
            // No token issuer is configured, so the future is ready on the first poll.
            let identify = pin!(AUTHENTICATOR.identify(&credential));
            match identify.poll(&mut Context::from_waker(Waker::noop())) {
                Poll::Ready(Ok(_)) => {
                    assert!(credential == Credential::Bearer(API_KEY.to_owned()));
                    true
                }
                Poll::Ready(Err(problem)) => {
                    assert_valid_problem(&problem);
                    false
                }
                Poll::Pending => panic!("authentication must not wait without a token issuer"),
            }
        }
        Ok(None) => false,
        Err(problem) => {
            assert_valid_problem(&problem);
            false
        }
    };

    let is_valid_file = match AccessSettings::from_yaml(&String::from_utf8_lossy(file)) {
        Ok(settings) => !settings.has_no_credentials(),
        Err(error) => {
            assert!(!error.to_string().is_empty());
            false
        }
    };

    is_authenticated || is_valid_file
}

fn assert_valid_problem(problem: &Problem) {
    let document: serde_json::Value =
        serde_json::from_slice(&problem.to_json()).expect("a problem is valid JSON");
    let status = document["status"].as_u64().expect("a problem has a status");
    assert!((400..500).contains(&status), "status {status} for bad input");
    assert!(document["detail"].is_string() || document["title"].is_string());
}

fn try_prepare(request: Result<SolveRequest, Problem>) -> bool {
    match request.and_then(SolveRequest::assemble).and_then(PreparedSession::try_from) {
        Ok(session) => {
            let (matrix, b) = session.solver.into_parts();
            let system = &LinearSystem::new(matrix, b).unwrap();
            assert_eq!(system.order(), system.b().len());
            assert!(system.b().iter().all(|value| value.is_finite()));
            assert_well_formed(system.matrix());
            true
        }
        Err(problem) => {
            assert_valid_problem(&problem);
            false
        }
    }
}

fn assert_well_formed(matrix: &CsrMatrix) {
    assert!(matrix.is_csr());
    assert!(matrix.rows() == matrix.cols());
    assert!(matrix.rows() > 0);
    let rows = Rows::from_matrix(matrix);
    assert_eq!(rows.pointers().len(), matrix.rows() + 1);
    assert_eq!(rows.pointers()[0], 0);
    assert_eq!(rows.pointers()[matrix.rows()] as usize, rows.values().len());
    assert_eq!(rows.indices().len(), rows.values().len());
    assert!(rows.pointers().is_sorted());
    for row in 0..matrix.rows() {
        let cols = rows.cols(row);
        assert!(
            cols.windows(2).all(|pair| pair[0] < pair[1]),
            "column indices of row {row} must be ascending"
        );
        assert!(cols.last().is_none_or(|last| (*last as usize) < matrix.cols()));
    }
    assert!(rows.values().iter().all(|value| value.is_finite()));
}

fn assert_round_trip(matrix: &CsrMatrix) {
    let mut text = vec![];
    write_matrix(&mut text, matrix, &[]).expect("writing to a `Vec` cannot fail");
    let parsed =
        read_matrix(&text[..], ReadLimits::default()).expect("the written matrix can be parsed");
    let reparsed =
        assemble(parsed.rows, parsed.cols, parsed.arrays).expect("the written matrix is valid");
    let actual = Rows::from_matrix(&reparsed);
    let expected = Rows::from_matrix(matrix);
    assert_eq!((actual.pointers(), actual.indices()), (expected.pointers(), expected.indices()));
    let bits = |values: &[f64]| values.iter().map(|value| value.to_bits()).collect::<Vec<_>>();
    assert_eq!(bits(actual.values()), bits(expected.values()));
}

/// Parses `bytes` both as the chunk stream of a cluster link and as a single message. Returns
/// `true` if the single message is accepted.
pub(crate) fn link(bytes: &[u8]) -> bool {
    const MAX_BYTES: usize = 1_000;
    let mut reader = ChunkReader::new(MAX_BYTES);
    let mut input = bytes.into();
    while let Ok(Some(message)) = reader.next_message(&mut input) {
        assert!(message.len() < bytes.len());
        link_message(&message);
    }
    link_message(bytes)
}

fn link_message(bytes: &[u8]) -> bool {
    let Ok(message) = Message::from_bytes(bytes) else { return false };
    let encoded = message.to_bytes(usize::MAX).expect("a decoded message can be encoded");
    let reparsed = Message::from_bytes(&encoded).expect("an encoded message can be decoded");
    assert_eq!(reparsed.to_bytes(encoded.len()).as_ref(), Some(&encoded));
    assert_eq!(reparsed.to_bytes(encoded.len() - 1), None);
    true
}
