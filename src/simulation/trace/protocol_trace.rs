//! The messages of a run, as text and as a Mermaid sequence diagram.
//!
//! Neither form contains times, residuals or iteration counts, so they change only if messages or
//! their order do. A group of messages that repeats, such as a poll, appears once, as a loop.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::time::Duration;

use weir_policy::ids::SessionId;
use weir_runtime::moment::Moment;
use weir_runtime::traced_message::{Label, Party, Role, TracedMessage};

use crate::trace::TraceLog;
use crate::trace::details::Step;

/// Maximum number of messages in a loop.
const MAX_LOOP_LENGTH: usize = 24;

/// Whether a trace shows each node as a whole, or the actors inside it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Granularity {
    Nodes,
    Actors,
}

/// A message or a note, with the names of its parties.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Line {
    pub at: Duration,
    pub from: String,
    /// `None` for a note.
    pub to: Option<String>,
    pub session: Option<String>,
    pub label: Label,
}

/// Returns the messages and notes of a run that recorded them.
pub fn lines(log: &TraceLog, granularity: Granularity) -> Vec<Line> {
    let session_name = |session: Option<SessionId>| log.session_names().get(&session?).cloned();
    let line = |(at, step): &(Moment, Step)| {
        let (from, to, session, label) = match step {
            Step::Note(party, label) => (party, None, None, label),
            Step::Message(TracedMessage { from, to, session, label }) => {
                (from, Some(to), session_name(*session), label)
            }
        };
        let name = |party| party_name(party, session.as_deref(), granularity);
        let at = at.since(Moment::default());
        let from = name(from);
        let to = to.map(name);
        // At this granularity, the message may stay within one party.
        (to.as_ref() != Some(&from)).then(|| Line { at, from, to, session, label: label.clone() })
    };
    log.details().steps.iter().filter_map(line).collect()
}

fn party_name(party: &Party, session: Option<&str>, granularity: Granularity) -> String {
    let (node, role) = match party {
        Party::Client(name) => return name.clone(),
        Party::Node(node, role) => (node, role),
    };
    let actor = match role {
        Role::Store => return "store".to_owned(),
        _ if granularity == Granularity::Nodes => return node.to_string(),
        Role::Node => return node.to_string(),
        Role::Directory => "directory",
        Role::Session => session.unwrap_or("session"),
        Role::Worker => "worker",
        Role::Verifier => "verifier",
        Role::DriftDetector => "drift-detector",
        Role::Coordinator => "coordinator",
        Role::Validator => "validator",
        Role::FailoverSupervisor => "failover-supervisor",
    };
    format!("{node}/{actor}")
}

impl Line {
    /// Returns the kind and the detail.
    pub fn text(&self) -> String {
        match &self.label {
            Label { kind, detail, .. } if detail.is_empty() => kind.clone(),
            Label { kind, detail, .. } => format!("{kind}: {detail}"),
        }
    }

    /// Returns the fields that are equal in the rounds of a loop.
    fn identity(&self) -> impl Eq {
        (&self.from, &self.to, &self.session, &self.label.kind, &self.label.detail)
    }
}

/// Splits `lines` into groups, each with the number of times that it occurs in a row.
fn find_loops(mut lines: &[Line]) -> Vec<(&[Line], usize)> {
    let mut groups = vec![];
    while !lines.is_empty() {
        // How often the first `length` lines occur in a row. The shortest group that repeats wins.
        let repeats = |length| {
            let first = || lines[..length].iter().map(Line::identity);
            let is_same = |group: &&[Line]| first().eq(group.iter().map(Line::identity));
            (length, lines.chunks_exact(length).take_while(is_same).count())
        };
        let mut candidates = (1..=MAX_LOOP_LENGTH.min(lines.len() / 2)).map(repeats);
        let (length, count) = candidates.find(|(_, count)| *count > 1).unwrap_or((1, 1));
        groups.push((&lines[..length], count));
        lines = &lines[length * count..];
    }
    groups
}

/// Calls `write` for each line with its text, and marks the start and the end of each loop. The
/// number of rounds of a loop depends on timing, so it is omitted unless the loop is one message.
fn walk(lines: &[Line], out: &mut String, write: impl Fn(&mut String, &Line, &str)) {
    for (group, count) in find_loops(lines) {
        match (group, count) {
            ([line], 1) => write(out, line, &line.text()),
            ([line], _) => write(out, line, &format!("{} ({count} times)", line.text())),
            _ => {
                out.push_str("loop\n");
                for line in group {
                    out.push_str("  ");
                    write(out, line, &line.text());
                }
                out.push_str("end\n");
            }
        }
    }
}

/// Returns a function that writes a line in columns that fit all of `lines`.
fn columns(lines: &[Line]) -> impl Fn(&mut String, &Line, &str) {
    let names = lines.iter().flat_map(|line| line.to.iter().chain([&line.from]));
    let width = names.map(|name| name.chars().count()).max().unwrap_or(0);
    move |out, Line { from, to, .. }, text| {
        let (arrow, to) = to.as_deref().map_or(("!", ""), |to| ("→", to));
        let line = format!("{from:<width$} {arrow} {to:<width$}  {text}");
        out.extend([line.replace(char::is_control, " ").as_str(), "\n"]);
    }
}

pub fn to_text(lines: &[Line]) -> String {
    let mut out = String::new();
    walk(lines, &mut out, columns(lines));
    out
}

/// Lists every line with its time and with the values that the other forms omit.
pub fn to_timed_text(lines: &[Line]) -> String {
    let mut out = String::new();
    let write = columns(lines);
    for line in lines {
        write!(out, "{:>10.3} ms  ", line.at.as_secs_f64() * 1e3).expect("a string grows");
        match line.label.values.as_str() {
            "" => write(&mut out, line, &line.text()),
            values => write(&mut out, line, &format!("{} [{values}]", line.text())),
        }
    }
    out
}

pub fn to_mermaid(lines: &[Line]) -> String {
    // Clients come first and the store last.
    let rank = |name: &str| (!name.starts_with("client"), name == "store");
    let names = lines.iter().flat_map(|line| line.to.iter().chain([&line.from]));
    let parties = Vec::from_iter(BTreeSet::from_iter(names.map(|name| (rank(name), name))));
    let id = |name: &String| {
        let index = parties.iter().position(|(_, party)| *party == name);
        format!("p{}", index.expect("every party is listed"))
    };
    let mut out = "sequenceDiagram\n".to_owned();
    for (_, name) in &parties {
        writeln!(out, "participant {} as {}", id(name), escape(name)).expect("a string grows");
    }
    walk(lines, &mut out, |out, line, text| {
        let from = id(&line.from);
        let text = escape(text);
        match &line.to {
            Some(to) => writeln!(out, "{from}->>{}: {text}", id(to)),
            None => writeln!(out, "Note over {from}: {text}"),
        }
        .expect("a string grows");
    });
    out
}

/// Replaces the characters that have a meaning in Mermaid with its entity codes.
fn escape(text: &str) -> String {
    let escape = |letter: char| {
        if "#;<>%&\n\r".contains(letter) {
            format!("#{};", letter as u32)
        } else {
            letter.to_string()
        }
    };
    text.chars().map(escape).collect()
}
