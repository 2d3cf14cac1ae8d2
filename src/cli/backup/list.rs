//! `weir restore --list`.

use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::path::Path;
use std::process::ExitCode;

use weir_protocol::storage::backup::{BackupHeader, BackupReader, ItemKind};

use super::item::{Contents, Item, read_items};
use super::{Error, is_standard_stream};
use crate::cli::text::{format_count, plural, table};

pub(crate) fn run(path: &Path) -> Result<ExitCode, Error> {
    let mut reader = BackupReader::new(open(path)?)?;
    let mut items = read_items(&mut reader)?;
    items.sort_by(|first, second| first.name.cmp(&second.name));

    let BackupHeader { version, created_at, .. } = &reader.header;
    let sessions = items.iter().filter(|item| item.kind() == ItemKind::Session);
    let count = plural(sessions.count(), "session");
    outln!("Backup of {} in format version {version}, with {count}", created_at.escape_debug());

    let session_columns =
        ["session", "unknowns", "nonzeros", "edges", "version", "last activity", "size"];
    print_table(&items, ItemKind::Session, &session_columns);
    print_table(&items, ItemKind::Feed, &["feed", "updates", "size"]);
    print_table(&items, ItemKind::AgentKeys, &["agent keys", "keys", "size"]);
    Ok(ExitCode::SUCCESS)
}

/// Prints those of `items` that are of `kind`, if there are any.
fn print_table(items: &[Item], kind: ItemKind, columns: &[&str]) {
    let mut selected = items.iter().filter(|item| item.kind() == kind).peekable();
    if selected.peek().is_some() {
        let mut table = table(columns.iter().copied());
        table.add_rows(selected.map(row));
        outln!("\n{}", table.trim_fmt());
    }
}

fn row(item: &Item) -> Vec<String> {
    let details = match &item.contents {
        Contents::AgentKeys { keys, .. } => vec![format_count(*keys)],
        Contents::Feed { updates, .. } => vec![format_count(*updates)],
        Contents::Session(session) => vec![
            format_count(session.unknowns),
            format_count(session.nonzeros),
            format_count(session.edges),
            session.version.to_string(),
            session.last_activity.to_string(),
        ],
    };
    [vec![item.name.clone()], details, vec![item.size.to_string()]].concat()
}

/// Opens a file, or standard input.
pub(crate) fn open(path: &Path) -> io::Result<Box<dyn BufRead>> {
    Ok(if is_standard_stream(path) {
        Box::new(io::stdin().lock())
    } else {
        Box::new(BufReader::new(File::open(path)?))
    })
}
