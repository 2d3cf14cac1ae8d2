//! The file format and writer for `weir serve --record`: one line of JSON per session event, up to
//! a size limit. Reports are generated from these files.

use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use serde::{Deserialize, Serialize};
use weir_policy::ids::{SessionId, SystemVersion};
use weir_protocol::status::cluster::TimedOperation;
use weir_protocol::values::timestamp::Timestamp;

use crate::client_request::RequestOutcome;
use crate::event::Event;
use crate::measurement::Measurement;
use crate::origin::Scope;

/// Maximum size of the event file that `weir serve --record` writes: several hours of typical load,
/// or half an hour of a cost storm (a flood of updates to `b`).
const MAX_BYTES: u64 = 1 << 30;

/// One line of a recording: an event and its time in nanoseconds since the server started.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RecordedLine {
    pub at_ns: u64,
    #[serde(flatten)]
    pub event: RecordedEvent,
}

/// What reports show of a node's activity. A simulation produces the same events in memory.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum RecordedEvent {
    /// The first line of a recording.
    RecordingStarted {
        weir: String,
        wall: Timestamp,
    },
    /// The node has opened or restored a session, which clients know by `name`.
    Acquired {
        session: SessionId,
        name: String,
        epoch: u64,
        is_takeover: bool,
    },
    /// The session has ended or left the node.
    Released {
        session: SessionId,
        reason: String,
    },
    /// The session has published a state.
    State {
        session: SessionId,
        residual_norm: f64,
    },
    /// The node's validator has confirmed a solution.
    Vote {
        session: SessionId,
        version: SystemVersion,
    },
    Certificate {
        session: SessionId,
        version: SystemVersion,
    },
    /// Something has gone wrong or has recovered. `text` is a clause whose subject is the node.
    Notice {
        session: Option<SessionId>,
        text: String,
    },
    /// The latencies since the previous line for this operation, as a compressed HDR histogram of
    /// nanoseconds in Base64.
    Latencies {
        operation: TimedOperation,
        histogram: String,
    },
    /// A request of a load test's client, which was due at the time of the line. The fields are those
    /// of a [`ClientRequest`](crate::client_request::ClientRequest).
    Request {
        operation: TimedOperation,
        session: String,
        accepted_ns: Option<u64>,
        ended_ns: u64,
        outcome: RequestOutcome,
    },
    /// `count` events were not recorded, because the file could not be written fast enough.
    Dropped {
        count: u64,
    },
    /// The last line of a recording that has reached its size limit.
    RecordingFull,
    /// The last line of a recording whose server has shut down.
    RecordingStopped,
}

impl RecordedEvent {
    /// Converts an event, or returns `None` if reports do not show it.
    pub fn from_event(event: &Event, scope: &Scope) -> Option<Self> {
        let acquired = |session: SessionId, epoch, is_takeover| {
            let name = scope.session.unwrap_or_else(|| session.into()).to_string();
            Self::Acquired { session, name, epoch, is_takeover }
        };
        Some(match *event {
            Event::SessionOpened { session, .. } => acquired(session, 0, false),
            Event::SessionRestored { session, epoch, is_takeover, .. } => {
                acquired(session, epoch, is_takeover)
            }
            Event::SessionEnded { session, reason, .. } => {
                Self::Released { session, reason: reason.as_str().to_owned() }
            }
            Event::QuantumDone { session, state, .. } => {
                let residual_norm =
                    state.map(|state| state.residual_norm).filter(|norm| norm.is_finite())?;
                Self::State { session, residual_norm }
            }
            Event::SolutionConfirmed { session, version } => Self::Vote { session, version },
            Event::Measured(Measurement::Certificate { session, version, .. }) => {
                Self::Certificate { session, version }
            }
            _ => Self::Notice { text: notice(event)?, session: event.session() },
        })
    }
}

/// Describes an event that helps to explain a failure.
pub fn notice(event: &Event) -> Option<String> {
    Some(match event {
        Event::LeaseExpired => "let its lease expire".to_owned(),
        Event::LeaseRegained => "regained its lease".to_owned(),
        Event::StoreErased => "found the store erased".to_owned(),
        Event::StoreFailing { .. } => "failed to write to the store".to_owned(),
        Event::StoreRecovered => "reached the store again".to_owned(),
        Event::DrainStarted { .. } => "started to drain".to_owned(),
        Event::SessionLost { .. } => "found a session lost".to_owned(),
        Event::CopySaved { .. } => "saved the copy of a lost session".to_owned(),
        Event::RestoreFailed { .. } => "failed to restore a session".to_owned(),
        Event::QuantumFailed { .. } | Event::SetupFailed { .. } => "had a worker panic".to_owned(),
        Event::Corrected { correction, .. } => {
            format!("applied the correction {}", correction.as_str())
        }
        Event::ReplicaMismatch { version, .. } => {
            format!("found a replica that differs at version {}", version.0)
        }
        Event::ValidatorContradicted { validator, .. } => {
            format!("recorded evidence against validator {validator}")
        }
        Event::QuorumMissed { signed, quorum, .. } => {
            format!("missed a quorum, with {signed} of {quorum} signatures")
        }
        _ => return None,
    })
}

/// A writer that appends events to a recording until the file is full or a write fails.
#[derive(Debug)]
pub struct Recording {
    file: BufWriter<File>,
    bytes_left: u64,
}

impl Recording {
    /// Starts a recording at `path`, which only its owner can read, because it names sessions. An
    /// existing file is first renamed by appending `.old`.
    ///
    /// # Errors
    /// Fails if the file cannot be renamed or written.
    pub fn create(path: &Path, wall: Timestamp) -> io::Result<Self> {
        if path.is_file() {
            let mut backup = path.as_os_str().to_owned();
            backup.push(".old");
            fs::rename(path, backup)?;
        }
        let file =
            File::options().write(true).create(true).truncate(true).mode(0o600).open(path)?;
        let mut recording = Self { file: BufWriter::new(file), bytes_left: MAX_BYTES };
        let weir = env!("CARGO_PKG_VERSION").to_owned();
        let event = RecordedEvent::RecordingStarted { weir, wall };
        recording.write_line(&RecordedLine { at_ns: 0, event })?;
        recording.flush()?;
        Ok(recording)
    }

    /// Writes a line. Returns `false` once the recording is full.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn write(&mut self, line: &RecordedLine) -> io::Result<bool> {
        self.write_line(line)?;
        if self.bytes_left == 0 {
            let at_ns = line.at_ns;
            self.write_line(&RecordedLine { at_ns, event: RecordedEvent::RecordingFull })?;
            return Ok(false);
        }
        Ok(true)
    }

    /// Flushes buffered lines to the operating system.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }

    fn write_line(&mut self, line: &RecordedLine) -> io::Result<()> {
        let mut text = serde_json::to_vec(line)?;
        text.push(b'\n');
        self.bytes_left = self.bytes_left.saturating_sub(text.len() as u64);
        self.file.write_all(&text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn existing_recording_is_backed_up() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a.ndjson");
        std::fs::write(&path, "earlier").unwrap();
        Recording::create(&path, Timestamp::default()).unwrap();
        let old = std::fs::read_to_string(folder.path().join("a.ndjson.old")).unwrap();
        assert_eq!(old, "earlier");
        assert!(std::fs::read_to_string(&path).unwrap().contains("recording_started"));
    }

    #[test]
    fn recording_stops_at_its_size_limit_with_a_marker() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a.ndjson");
        let mut recording = Recording::create(&path, Timestamp::default()).unwrap();
        recording.bytes_left = 60;
        let record = RecordedLine { at_ns: 0, event: RecordedEvent::Dropped { count: 1 } };
        assert!(recording.write(&record).unwrap());
        assert!(!recording.write(&record).unwrap());
        recording.flush().unwrap();
        let text = std::fs::read_to_string(path).unwrap();
        let lines: Vec<RecordedLine> =
            text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        assert!(matches!(lines[0].event, RecordedEvent::RecordingStarted { .. }));
        assert!(matches!(lines[1].event, RecordedEvent::Dropped { .. }));
        assert_eq!((lines.len(), &lines[3].event), (4, &RecordedEvent::RecordingFull));
    }
}
