//! Moves the entries of sealed journals to the sessions' files, on a thread of its own.
//!
//! A journal is removed only after all its entries are durable elsewhere. Until then, readers apply it
//! on top of the files, which gives the same result however far the compaction has come.
//!
//! A compaction pauses between two sessions, unless it is hurried. Without that, the syncs of a thousand
//! files would delay the commits and the solves of all sessions for a second.

use std::collections::BTreeSet;
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use weir_policy::ids::SessionId;

use super::disk::Disk;
use super::entry::Change;
use super::journal::Journal;
use super::manifest::Manifest;
use super::session_files::SessionFiles;

/// The pause after each session. Moving a small one takes about a fifth of it.
pub(super) const PAUSE: Duration = Duration::from_millis(5);

/// The journals that take no more entries, and the thread that compacts them.
pub(super) struct Compaction {
    disk: Disk,
    files: Arc<SessionFiles>,
    /// Oldest first.
    sealed: Vec<Arc<SealedJournal>>,
    superseded: Superseded,
    thread: Option<JoinHandle<io::Result<()>>>,
    /// The thread pauses for as long as this exists. Nothing is ever sent.
    leisure: Option<Sender<()>>,
}

/// The sessions whose sealed entries the active journal makes obsolete, and that are not moved.
#[derive(Clone, Default)]
struct Superseded(Arc<Mutex<BTreeSet<SessionId>>>);

impl Superseded {
    fn lock(&self) -> MutexGuard<'_, BTreeSet<SessionId>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn contains(&self, session: SessionId) -> bool {
        self.lock().contains(&session)
    }
}

struct SealedJournal {
    journal: Journal,
    /// Number of its sessions that have been moved, so that a retry does not append them again.
    moved: AtomicUsize,
}

impl Compaction {
    pub(super) fn new(disk: Disk, files: Arc<SessionFiles>) -> Self {
        Self {
            disk,
            files,
            sealed: vec![],
            superseded: Superseded::default(),
            thread: None,
            leisure: None,
        }
    }

    /// Returns the journals that have not been compacted, oldest first.
    pub(super) fn journals(&self) -> impl DoubleEndedIterator<Item = &Journal> {
        self.sealed.iter().map(|sealed| &sealed.journal)
    }

    pub(super) fn is_running(&self) -> bool {
        self.thread.as_ref().is_some_and(|thread| !thread.is_finished())
    }

    /// Returns whether a journal waits for a compaction, or for the end of one.
    pub(super) fn is_pending(&self) -> bool {
        !self.sealed.is_empty()
    }

    /// Adds a journal for the next [`start`](Self::start).
    pub(super) fn add(&mut self, journal: Journal) {
        debug_assert!(self.thread.is_none());
        self.sealed.push(Arc::new(SealedJournal { journal, moved: AtomicUsize::new(0) }));
    }

    /// Starts to compact the sealed journals, except for the sessions that `active` supersedes.
    pub(super) fn start(&mut self, active: &Journal) -> io::Result<()> {
        debug_assert!(self.thread.is_none());
        if !self.is_pending() {
            return Ok(());
        }

        *self.superseded.lock() = active
            .sessions()
            .filter_map(|(session, change)| change.supersedes().then_some(session))
            .collect();
        let superseded = self.superseded.clone();
        let sealed = self.sealed.clone();
        let remaining = [(active.number(), active.bytes())].into();
        let disk = self.disk.clone();
        let files = self.files.clone();
        let (leisure, hurry) = mpsc::channel();
        self.leisure = Some(leisure);

        let compact_all = move || {
            for sealed in &sealed {
                sealed.move_sessions(&files, &superseded, &hurry)?;
            }
            disk.sync_folder()?;

            // From here on, a recovery ignores the sealed journals.
            Manifest { journals: remaining, files: files.states() }.save(&disk)?;
            sealed.iter().try_for_each(|sealed| Journal::remove(&disk, sealed.journal.number()))
        };
        self.thread = Some(thread::Builder::new().name("compaction".into()).spawn(compact_all)?);
        Ok(())
    }

    /// Keeps a running compaction from writing the file of a session that has just been deleted.
    pub(super) fn skip(&self, session: SessionId) {
        self.superseded.lock().insert(session);
    }

    /// Lets a running compaction finish without pauses.
    pub(super) fn hurry(&mut self) {
        self.leisure = None;
    }

    /// Waits for the compaction that was started, if any. After a failure, its journals stay pending.
    pub(super) fn wait(&mut self) -> io::Result<()> {
        self.hurry();
        if let Some(thread) = self.thread.take() {
            thread
                .join()
                .map_err(|_| io::Error::other("the compaction of the journal panicked"))??;
            self.sealed.clear();
        }
        Ok(())
    }
}

/// The folder must stay locked for as long as the thread writes to it.
impl Drop for Compaction {
    fn drop(&mut self) {
        drop(self.wait());
    }
}

impl SealedJournal {
    fn move_sessions(
        &self,
        files: &SessionFiles,
        superseded: &Superseded,
        hurry: &Receiver<()>,
    ) -> io::Result<()> {
        let already_moved = self.moved.load(Ordering::Relaxed);
        for (session, change) in self.journal.sessions().skip(already_moved) {
            if !superseded.contains(session) {
                self.move_session(files, session, change).map_err(|error| {
                    let message =
                        format!("cannot move the journal to the file `{session}`: {error}");
                    io::Error::new(error.kind(), message)
                })?;
                // A deletion in the meantime may have come too early to remove the file.
                if superseded.contains(session) {
                    files.remove(session)?;
                }
                // This returns at once if the sender is gone.
                let _ = hurry.recv_timeout(PAUSE);
            }
            self.moved.fetch_add(1, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Applies the entries of `session`, which begin with `first_change`, to its file.
    fn move_session(
        &self,
        files: &SessionFiles,
        session: SessionId,
        first_change: Change,
    ) -> io::Result<()> {
        let read_entries = |bytes: &mut Vec<u8>| self.journal.read(session, bytes);
        match first_change {
            Change::Checkpoint { .. } => files.replace(session, read_entries),
            Change::Updates { .. } | Change::Acquisition { .. } => {
                files.append(session, read_entries)
            }
            Change::Deletion => files.remove(session),
        }
    }
}
