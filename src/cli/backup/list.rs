//! `weir restore --list`.

use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::path::Path;
use std::process::ExitCode;

use weir_policy::names::NameKey;
use weir_protocol::storage::backup::{BackupError, BackupHeader, BackupReader, decode_session};
use weir_protocol::values::timestamp::Timestamp;
use weir_solver::Network;
use weir_solver::advanced::ByteSize;

use super::{Error, is_standard_stream, name_of};
use crate::cli::text::{format_count, plural, table};

/// What the list shows of a session.
pub(crate) struct SessionSummary {
    /// `TENANT/NAME`.
    pub name: String,
    /// `None` for a session without a name.
    pub key: Option<NameKey>,
    unknowns: usize,
    nonzeros: usize,
    edges: usize,
    version: u64,
    last_activity: Timestamp,
    size: ByteSize,
}

pub(crate) fn run(path: &Path) -> Result<ExitCode, Error> {
    let mut reader = BackupReader::new(open(path)?)?;
    let mut sessions = summarize(&mut reader)?;
    sessions.sort_by(|first, second| first.name.cmp(&second.name));
    let BackupHeader { version, created_at, .. } = &reader.header;
    let count = plural(sessions.len(), "session");
    outln!("Backup of {} in format {version}, with {count}", created_at.escape_debug());
    let mut table =
        table(["session", "unknowns", "nonzeros", "edges", "version", "last activity", "size"]);
    for session in &sessions {
        table.add_row([
            session.name.clone(),
            format_count(session.unknowns),
            format_count(session.nonzeros),
            format_count(session.edges),
            session.version.to_string(),
            session.last_activity.to_string(),
            session.size.to_string(),
        ]);
    }
    if !sessions.is_empty() {
        outln!("\n{}", table.trim_fmt());
    }
    Ok(ExitCode::SUCCESS)
}

/// Opens a file, or standard input.
pub(crate) fn open(path: &Path) -> io::Result<Box<dyn BufRead>> {
    Ok(if is_standard_stream(path) {
        Box::new(io::stdin().lock())
    } else {
        Box::new(BufReader::new(File::open(path)?))
    })
}

/// Validates the rest of a backup, and returns its sessions in order.
pub(crate) fn summarize(
    reader: &mut BackupReader<impl BufRead>,
) -> Result<Vec<SessionSummary>, BackupError> {
    let mut sessions = vec![];
    while let Some(line) = reader.next_session()? {
        sessions.push(decode_session(&line).map(|record| SessionSummary {
            name: name_of(&record),
            key: record.stream.name.map(|name| NameKey { tenant: record.tenant.clone(), name }),
            unknowns: record.checkpoint.b.len(),
            nonzeros: record.checkpoint.matrix.nnz(),
            edges: record.checkpoint.network.as_ref().map_or(0, Network::edge_count),
            version: record.checkpoint.version.0,
            last_activity: record.last_activity,
            size: ByteSize(line.len() as u64),
        }));
    }
    // Damage takes precedence, because it explains an invalid session.
    sessions.into_iter().collect()
}
