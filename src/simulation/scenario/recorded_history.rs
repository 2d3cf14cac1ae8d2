//! [`RecordedHistory`]: a history that a server has exported, as the system and the traffic of a session.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use weir_protocol::history::LineParts;
use weir_protocol::problem::Problem;
use weir_session::solve::{Replacement, SourcedUpdate, UpdateContent};
use weir_solver::Error;
use weir_solver::advanced::{LinearSystem, Replay};

#[derive(Debug, thiserror::Error)]
#[error("{}: {detail}; expected the response of `GET /api/v1/sessions/{{id}}/history`", path.display())]
pub struct HistoryFileError {
    path: PathBuf,
    detail: String,
}

pub(crate) struct RecordedHistory {
    pub start: Replacement,
    /// Each with its time since the first of them. That never decreases.
    pub updates: Vec<(Duration, SourcedUpdate)>,
    /// What they lead to without a server.
    pub final_system: LinearSystem,
}

impl RecordedHistory {
    pub(crate) fn read(path: &Path) -> Result<Self, HistoryFileError> {
        let text = weir_formats::text::read_file(path).map_err(|error| error.to_string());
        text.and_then(|text| Self::parse(&text))
            .map_err(|detail| HistoryFileError { path: path.to_owned(), detail })
    }

    fn parse(text: &str) -> Result<Self, String> {
        let mut changes = vec![];
        for (number, line) in (1..).zip(text.lines()).filter(|(_, line)| !line.trim().is_empty()) {
            let read = || {
                let parts = LineParts::split(line.as_bytes())?;
                SourcedUpdate::from_line(&parts)?
                    .map(|update| Ok((number, parts.time()?, update)))
                    .transpose()
            };
            changes.extend(
                read().map_err(|problem: Problem| format!("line {number}: {}", problem.detail))?,
            );
        }

        let mut changes = changes.into_iter();
        let Some((_, _, SourcedUpdate { content: UpdateContent::Replacement(start), .. })) =
            changes.next()
        else {
            return Err("the first line has no `system`".to_owned());
        };
        let first_time = changes.as_slice().first().map(|(_, time, _)| *time).unwrap_or_default();

        let mut replay = start_replay(&start);
        let mut updates = vec![];
        let mut offset = Duration::ZERO;
        for (number, time, update) in changes {
            apply(&mut replay, &update).map_err(|error| format!("line {number}: {error}"))?;
            // The clocks of two owners can differ.
            offset = offset.max(time.duration_since(first_time));
            updates.push((offset, update));
        }
        let (final_system, ..) = replay.finish();
        Ok(Self { start: *start, updates, final_system })
    }
}

fn start_replay(replacement: &Replacement) -> Replay {
    let Replacement { system, network, .. } = replacement.clone();
    Replay::new(
        Arc::unwrap_or_clone(system),
        network.map(Arc::unwrap_or_clone),
        replacement.rounding_errors(),
    )
}

fn apply(replay: &mut Replay, update: &SourcedUpdate) -> Result<(), Error> {
    if let UpdateContent::Replacement(replacement) = &update.content {
        *replay = start_replay(replacement);
    }
    replay.apply(&update.content.edits_or_empty())
}
