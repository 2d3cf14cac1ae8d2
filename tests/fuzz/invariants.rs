//! What must hold for any bytes at the doors through which systems, changes and checks arrive: no panic, what is accepted is
//! well formed, what is well formed survives a round trip to the bit, what is refused says why.

#![allow(dead_code, reason = "each fuzz target uses one of the doors")]

use std::pin::pin;
use std::sync::LazyLock;
use std::task::{Context, Poll, Waker};

use actix_web::http::header::HeaderValue;
use weir::http::access::{Authenticator, Credential, KeySource};
use weir::ids::SessionId;
use weir::policy::verification::MAX_PROBES;
use weir::protocol::access_file::AccessSettings;
use weir::protocol::costs::{
    CostBody, CostOutcome, CostUpdate, InvalidUpdate, Line, LineBuffer, MAX_EDITS, MAX_NAME_BYTES,
    ParsedUpdate, read_body, read_line, write_acknowledgement, write_acknowledgements,
};
use weir::protocol::options::RequestOptions;
use weir::protocol::problem::Problem;
use weir::protocol::solve::SolveRequest;
use weir::protocol::verification::{MAX_ROWS, RowSelection, VerifyRequest};
use weir::runtime::clock::Clock;
use weir::session::prepared::PreparedSession;
use weir::swarm::chunk::ChunkReader;
use weir::swarm::message::Message;
use weir_formats::matrix_market::{ReadLimits, read_matrix, read_rhs, write_matrix, write_vector};
use weir_solver::advanced::{Edit, LinearSystem, Rows, SolverExt, assemble};
use weir_solver::{Change, CsrMatrix, Update};

/// Keeps a run within memory, and reaches the limits themselves.
const LIMITS: ReadLimits = ReadLimits { max_order: 1 << 20, max_entries: 1 << 20 };
/// The one key of the server at which headers arrive.
const API_KEY: &str = "weir_fuzz";
/// Unknowns of the system that right-hand sides are read for.
const ORDER: usize = 3;

/// Reads `bytes` as a matrix and as a right-hand side; true when either was accepted.
pub fn matrix_market(bytes: &[u8]) -> bool {
    let matrix = match read_matrix(bytes, LIMITS) {
        Ok(parsed) => {
            let (rows, cols) = (parsed.rows, parsed.cols);
            match assemble(rows, cols, parsed.arrays) {
                Ok(matrix) => {
                    assert_eq!((matrix.rows(), matrix.cols()), (rows, cols));
                    assert_well_formed(&matrix);
                    assert_round_trip(&matrix);
                    true
                }
                Err(errors) => {
                    assert!(!errors.is_empty(), "refused without a fault");
                    false
                }
            }
        }
        Err(error) => {
            assert!(!error.to_string().is_empty());
            false
        }
    };
    let rhs = match read_rhs(bytes, ORDER) {
        Ok(values) => {
            assert_eq!(values.len(), ORDER);
            assert!(values.iter().all(|value| value.is_finite()));
            let mut text = vec![];
            write_vector(&mut text, &values, &[]).expect("a vector takes all bytes");
            let reparsed = read_rhs(&text[..], ORDER).expect("what was written is read");
            assert!(reparsed.iter().zip(&values).all(|(a, b)| a.to_bits() == b.to_bits()));
            true
        }
        Err(error) => {
            assert!(!error.to_string().is_empty());
            false
        }
    };
    matrix || rhs
}

/// Reads `bytes` as a request to solve and prepares it; true when it was accepted.
pub fn json_system(bytes: &[u8]) -> bool {
    try_prepare(SolveRequest::from_json(bytes))
}

/// Between the matrix and the right-hand side of an upload.
const PART_SEPARATOR: &[u8] = b"\n--\n";

/// Reads `bytes` as an uploaded matrix with a right-hand side behind a line `--`, or without one, and
/// prepares it; true when it was accepted.
pub fn upload(bytes: &[u8]) -> bool {
    let end = bytes.windows(PART_SEPARATOR.len()).position(|window| window == PART_SEPARATOR);
    let (matrix, vector) = match end {
        Some(end) => (&bytes[..end], Some(&bytes[end + PART_SEPARATOR.len()..])),
        None => (bytes, None),
    };
    try_prepare(SolveRequest::from_files(matrix, vector, RequestOptions::default()))
}

/// Reads `bytes` as a request for a check; true when it was accepted.
pub fn verify(bytes: &[u8]) -> bool {
    match VerifyRequest::from_json(bytes) {
        Ok(VerifyRequest { selection: RowSelection::Rows(rows), .. }) => {
            assert!((1..=MAX_ROWS).contains(&rows.len()) && rows.is_sorted_by(|a, b| a < b));
            true
        }
        Ok(VerifyRequest { selection: RowSelection::Probes(probes), .. }) => {
            assert!((1..=MAX_PROBES).contains(&probes));
            true
        }
        Ok(VerifyRequest { selection: RowSelection::All, .. }) => true,
        Err(problem) => {
            assert_valid_problem(&problem);
            false
        }
    }
}

/// Longest line of a stream, short enough for a run to meet it.
const MAX_LINE_BYTES: usize = 512;

/// Reads `bytes` as a body of updates of costs, and as a stream of lines; true when an update was
/// accepted.
pub fn costs(bytes: &[u8]) -> bool {
    let session = Some(SessionId::from_random_bits(1));
    let mut any_accepted = false;
    match read_body(bytes, session) {
        Ok(CostBody::One(update)) => {
            assert_valid_update(&update);
            assert_eq!(read_line(bytes, session), Ok(update), "one update is one line");
            any_accepted = true;
        }
        Ok(CostBody::Array(updates)) => {
            let outcomes: Vec<_> = updates.into_iter().map(outcome_for).collect();
            any_accepted |= outcomes.iter().any(|(_, outcome)| is_accepted(outcome));
            let mut text = vec![];
            write_acknowledgements(&mut text, &outcomes);
            let document: serde_json::Value =
                serde_json::from_slice(&text).expect("an answer is a JSON document");
            let results = document["results"].as_array().expect("an array is answered by one");
            assert_eq!(results.len(), outcomes.len());
        }
        Err(problem) => assert_valid_problem(&problem),
    }
    let mut buffer = LineBuffer::new(MAX_LINE_BYTES);
    let mut last = 0;
    let mut line = |line: Line<'_>| {
        assert!(line.number > last, "lines are counted");
        last = line.number;
        let Some(text) = line.text else { return };
        assert!(text.len() <= MAX_LINE_BYTES && !text.contains(&b'\n'));
        let (receipt, outcome) = outcome_for(read_line(text, session));
        any_accepted |= is_accepted(&outcome);
        let mut text = vec![];
        write_acknowledgement(&mut text, Some(line.number), &receipt, &outcome);
        assert!(!text.contains(&b'\n'), "an acknowledgement is one line");
        serde_json::from_slice::<serde_json::Value>(&text).expect("an answer is a JSON document");
    };
    bytes.chunks(37).for_each(|chunk| buffer.feed(chunk, &mut line));
    buffer.finish(&mut line);
    any_accepted
}

fn is_accepted(outcome: &CostOutcome) -> bool {
    matches!(outcome, CostOutcome::Accepted(..))
}

fn outcome_for(parsed: ParsedUpdate) -> (weir::protocol::costs::Receipt, CostOutcome) {
    match parsed {
        Ok(update) => {
            assert_valid_update(&update);
            (update.receipt, CostOutcome::Accepted(weir::ids::SystemVersion(1), None))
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
    assert!(changes.len() <= MAX_EDITS && receipt.additions <= changes.rhs().len());
    assert_finite(changes);
    if let Some(source) = source {
        assert!((1..=MAX_NAME_BYTES).contains(&source.node.len()));
    }
}

fn assert_finite(update: &Update) {
    fn check<Index>(edit: &Edit<Index>) {
        let (Change::Set(value) | Change::Add(value)) = edit.change;
        assert!(value.is_finite() && edit.old_value.is_none_or(f64::is_finite));
    }
    update.rhs().iter().for_each(check);
    update.entries().iter().for_each(check);
}

/// Reads the first line as `Authorization`, the second as the query of an address, and the rest as `access.yaml`; true
/// when somebody was let in or the file can be used. Nobody is let in but by the one key.
pub fn access(bytes: &[u8]) -> bool {
    static AUTHENTICATOR: LazyLock<Authenticator> = LazyLock::new(|| {
        let source = KeySource { file: None, key: Some(API_KEY.to_owned()) };
        Authenticator::new(source, [7; 32], Clock::system()).expect("there is a key")
    });
    let mut lines = bytes.splitn(3, |byte| *byte == b'\n');
    let [header, query, file] = [(); 3].map(|()| lines.next().unwrap_or_default());
    let header = HeaderValue::from_bytes(header).ok().filter(|header| !header.is_empty());
    let query = String::from_utf8_lossy(query);
    let is_authenticated = match Credential::from_request_parts(header.as_ref(), &query) {
        Ok(Some(credential)) => {
            // Nobody else is asked, so the answer is there at once.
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
                Poll::Pending => panic!("somebody is waited for"),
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
        serde_json::from_slice(&problem.to_json()).expect("a problem is a JSON document");
    let status = document["status"].as_u64().expect("a problem has a status");
    assert!((400..500).contains(&status), "status {status} for bad input");
    assert!(document["detail"].is_string() || document["title"].is_string());
}

fn try_prepare(request: Result<SolveRequest, Problem>) -> bool {
    match request.and_then(SolveRequest::assemble).and_then(PreparedSession::try_from) {
        Ok(session) => {
            let (matrix, rhs) = session.solver.into_parts();
            let system = &LinearSystem::new(matrix, rhs).unwrap();
            assert_eq!(system.order(), system.rhs().len());
            assert!(system.rhs().iter().all(|value| value.is_finite()));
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
    assert!(matrix.is_csr() && matrix.rows() == matrix.cols() && matrix.rows() > 0);
    let rows = Rows::from_matrix(matrix);
    assert_eq!(rows.pointers.len(), matrix.rows() + 1);
    assert_eq!(rows.pointers[0], 0);
    assert_eq!(rows.pointers[matrix.rows()] as usize, rows.values.len());
    assert_eq!(rows.indices.len(), rows.values.len());
    assert!(rows.pointers.is_sorted());
    for row in 0..matrix.rows() {
        let cols = rows.cols(row);
        assert!(cols.windows(2).all(|pair| pair[0] < pair[1]), "row {row} ascends");
        assert!(cols.last().is_none_or(|last| (*last as usize) < matrix.cols()));
    }
    assert!(rows.values.iter().all(|value| value.is_finite()));
}

fn assert_round_trip(matrix: &CsrMatrix) {
    let mut text = vec![];
    write_matrix(&mut text, matrix, &[]).expect("a vector takes all bytes");
    let parsed = read_matrix(&text[..], ReadLimits::default()).expect("what was written is read");
    let reparsed =
        assemble(parsed.rows, parsed.cols, parsed.arrays).expect("what was written is a matrix");
    let (actual, expected) = (Rows::from_matrix(&reparsed), Rows::from_matrix(matrix));
    assert_eq!((actual.pointers, actual.indices), (expected.pointers, expected.indices));
    let bits = |values: &[f64]| values.iter().map(|value| value.to_bits()).collect::<Vec<_>>();
    assert_eq!(bits(actual.values), bits(expected.values));
}

/// What another node sends, as the bytes of a connection and as those of one message.
pub fn link(bytes: &[u8]) -> bool {
    const MAX_BYTES: usize = 1_000;
    let (mut reader, mut input) = (ChunkReader::new(MAX_BYTES), bytes.into());
    while let Ok(Some(message)) = reader.next_message(&mut input) {
        assert!(message.len() < bytes.len());
        link_message(&message);
    }
    link_message(bytes)
}

fn link_message(bytes: &[u8]) -> bool {
    let Ok(message) = Message::from_bytes(bytes) else { return false };
    let encoded = message.to_bytes(usize::MAX).expect("what was read can be written");
    let reparsed = Message::from_bytes(&encoded).expect("what was written can be read");
    assert_eq!(reparsed.to_bytes(encoded.len()).as_ref(), Some(&encoded));
    assert_eq!(reparsed.to_bytes(encoded.len() - 1), None);
    true
}
