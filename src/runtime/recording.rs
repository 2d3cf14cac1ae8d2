//! The file format and writer for `weir serve --record`: one line of JSON per session event, up to
//! a size limit. Reports are generated from these files.

use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::ids::{SessionId, SystemVersion};
use crate::protocol::timestamp::Timestamp;
use crate::runtime::event::{Event, PublishedState};
use crate::runtime::moment::Moment;
use crate::runtime::recorder::Record;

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

/// A session event as written to the JSON lines file of `weir serve --record`. Only the events that
/// reports are generated from are included.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum RecordedEvent {
    /// The first line of every `--record` event file, with the version of weir and the wall clock
    /// time at which recording began.
    RecordingStarted {
        weir: String,
        wall: String,
    },
    SessionOpened {
        session: SessionId,
        unknowns: usize,
        nonzeros: usize,
        method: String,
    },
    QuantumStarted {
        session: SessionId,
        worker: String,
    },
    QuantumDone {
        session: SessionId,
        worker: String,
        iteration: u64,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        state: Option<PublishedState>,
    },
    QuantumFailed {
        session: SessionId,
        worker: String,
        message: String,
    },
    SetupStarted {
        session: SessionId,
    },
    SetupDone {
        session: SessionId,
    },
    CostsAccepted {
        session: SessionId,
        system_version: SystemVersion,
        waited_ns: u64,
    },
    SessionEnded {
        session: SessionId,
        reason: String,
    },
    /// The last line of a recording that has reached its size limit.
    RecordingFull,
}

impl RecordedEvent {
    /// Converts a node's event to the form written to the `--record` file, or returns `None` if the
    /// reports generated from that file do not use it.
    pub fn from_event(event: &Event) -> Option<Self> {
        Some(match event {
            Event::SessionOpened { session, unknowns, nonzeros, method } => Self::SessionOpened {
                session: *session,
                unknowns: *unknowns,
                nonzeros: *nonzeros,
                method: method.to_string(),
            },
            Event::QuantumStarted { session, worker, .. } => {
                Self::QuantumStarted { session: *session, worker: worker.to_string() }
            }
            Event::QuantumDone { session, worker, iteration, state, .. } => Self::QuantumDone {
                session: *session,
                worker: worker.to_string(),
                iteration: *iteration,
                state: state.filter(|state| state.residual_norm.is_finite()),
            },
            Event::QuantumFailed { session, worker, message, .. } => Self::QuantumFailed {
                session: *session,
                worker: worker.to_string(),
                message: message.clone(),
            },
            Event::SetupStarted { session, .. } => Self::SetupStarted { session: *session },
            Event::SetupDone { session, .. } | Event::SetupFailed { session, .. } => {
                Self::SetupDone { session: *session }
            }
            Event::CostsAccepted { session, system_version, waited, .. } => Self::CostsAccepted {
                session: *session,
                system_version: *system_version,
                waited_ns: u64::try_from(waited.as_nanos()).unwrap_or(u64::MAX),
            },
            Event::SessionEnded { session, reason, .. } => {
                Self::SessionEnded { session: *session, reason: reason.as_str().to_owned() }
            }
            _ => return None,
        })
    }
}

impl RecordedLine {
    pub fn at(&self) -> Moment {
        Moment::default().after(Duration::from_nanos(self.at_ns))
    }
}

/// A writer that appends events to a recording until the file is full or a write fails.
#[derive(Debug)]
pub struct Recording {
    file: BufWriter<File>,
    bytes_left: u64,
}

impl Recording {
    /// Starts a recording at `path`. An existing file is first renamed by appending `.old`.
    ///
    /// # Errors
    /// Fails if the file cannot be renamed or written.
    pub fn create(path: &Path, wall: Timestamp) -> io::Result<Self> {
        if path.is_file() {
            let mut backup = path.as_os_str().to_owned();
            backup.push(".old");
            fs::rename(path, backup)?;
        }
        let mut recording =
            Self { file: BufWriter::new(File::create(path)?), bytes_left: MAX_BYTES };
        let weir = env!("CARGO_PKG_VERSION").to_owned();
        let wall = serde_json::to_value(wall)?.as_str().unwrap_or_default().to_owned();
        let event = RecordedEvent::RecordingStarted { weir, wall };
        recording.write_line(&RecordedLine { at_ns: 0, event })?;
        recording.flush()?;
        Ok(recording)
    }

    /// Writes `record` if reports use its event. Returns `false` once the recording is full.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn write(&mut self, record: &Record) -> io::Result<bool> {
        let Some(event) = RecordedEvent::from_event(&record.event) else { return Ok(true) };
        self.write_line(&RecordedLine { at_ns: record.at.nanoseconds(), event })?;
        if self.bytes_left == 0 {
            let at_ns = record.at.nanoseconds();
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
    use crate::ids::{NodeId, WorkerId};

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
        recording.bytes_left = 200;
        let event = Event::QuantumStarted {
            session: SessionId::from_random_bits(1),
            worker: WorkerId(2),
            waited: Duration::ZERO,
        };
        let record = Record { at: Moment::default(), node: NodeId::default(), event };
        assert!(recording.write(&record).unwrap());
        assert!(!recording.write(&record).unwrap());
        recording.flush().unwrap();
        let text = std::fs::read_to_string(path).unwrap();
        let lines: Vec<RecordedLine> =
            text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        assert!(matches!(lines[0].event, RecordedEvent::RecordingStarted { .. }));
        assert!(matches!(lines[1].event, RecordedEvent::QuantumStarted { .. }));
        assert_eq!((lines.len(), &lines[3].event), (4, &RecordedEvent::RecordingFull));
    }
}
