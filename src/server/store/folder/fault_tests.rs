//! Tests of the folder store on a disk that loses power, fails, is slow or damages its files.
//!
//! The oracle is a map from each session to its records, to which the same writes are applied.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::time::Instant;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tempfile::TempDir;
use weir_policy::ids::{SessionId, SystemVersion};

use super::FolderStorage;
use super::compaction::PAUSE;
use super::disk::{Disk, Step};
use super::entry::Header;
use crate::{SessionLog, StorageError, StorageWrite, StoredSession};

const SECTOR_BYTES: usize = 512;

/// The argument `allow_takeover` of `SessionLog::acquire`, which a folder ignores.
const NO_TAKEOVER: bool = false;

/// The contents of each file of a folder.
pub(super) type Image = BTreeMap<String, Vec<u8>>;

/// The records of one session.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Records {
    pub epoch: u64,
    /// The checkpoint, and then the updates.
    pub records: Vec<Vec<u8>>,
}

pub(super) type Model = BTreeMap<SessionId, Records>;

pub(super) fn id(number: u128) -> SessionId {
    SessionId::from_random_bits(number)
}

/// Returns a record that spans several sectors, and differs from all others.
pub(super) fn record(session: SessionId, number: u64) -> Vec<u8> {
    format!("<{session} {number:05}>").repeat(16).into_bytes()
}

fn checkpoint(session: SessionId, number: u64) -> StorageWrite {
    StorageWrite::Checkpoint {
        session,
        epoch: number,
        version: SystemVersion(0),
        record: record(session, number),
        archive: None,
    }
}

fn updates(session: SessionId, number: u64) -> StorageWrite {
    StorageWrite::Updates { session, number, version: None, record: record(session, number) }
}

fn apply(model: &mut Model, write: &StorageWrite) {
    match write {
        StorageWrite::Checkpoint { session, epoch, record, .. } => {
            model.insert(*session, Records { epoch: *epoch, records: vec![record.clone()] });
        }
        StorageWrite::Updates { session, record, .. } => {
            model.get_mut(session).unwrap().records.push(record.clone());
        }
        StorageWrite::Delete(session) => {
            model.remove(session);
        }
    }
}

fn commit(storage: &mut FolderStorage, model: &mut Model, writes: &[StorageWrite]) {
    storage.commit(writes).unwrap();
    for write in writes {
        apply(model, write);
    }
}

fn compact(storage: &mut FolderStorage) -> io::Result<()> {
    let sessions = storage.ensure_open().map_err(io::Error::other)?;
    sessions.compact_in_background()?;
    sessions.wait_for_compaction()
}

pub(super) fn contents(storage: &mut FolderStorage) -> Model {
    let mut model = Model::new();
    for session in storage.sessions().unwrap() {
        let StoredSession { epoch, checkpoint, updates, .. } =
            storage.read(session).unwrap().unwrap();
        model.insert(session, Records { epoch, records: [vec![checkpoint], updates].concat() });
    }
    model
}

pub(super) fn is_reported_as_damaged(records: &Records) -> bool {
    records.records.iter().any(Vec::is_empty)
}

pub(super) fn observed(
    folder: &Path,
    observer: impl Fn(Step) -> io::Result<()> + Send + Sync + 'static,
) -> FolderStorage {
    let mut disk = Disk::new(folder.to_owned());
    disk.observer = Some(Arc::new(observer));
    FolderStorage::closed(disk)
}

pub(super) fn image_of(folder: &Path) -> Image {
    let names = Disk::new(folder.to_owned()).names().unwrap();
    names.into_iter().map(|name| (name.clone(), fs::read(folder.join(name)).unwrap())).collect()
}

/// Returns a temporary folder, in memory if possible, because these tests sync thousands of times.
fn scratch_folder() -> TempDir {
    tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap()
}

pub(super) fn folder_with(image: &Image) -> TempDir {
    let folder = scratch_folder();
    for (name, contents) in image {
        fs::write(folder.path().join(name), contents).unwrap();
    }
    folder
}

/// One call of the store in [`script`].
enum Action {
    Commit(Vec<StorageWrite>),
    Acquire(SessionId),
    AcquireAll,
    Compact,
    Restart,
}

/// Returns calls in which every kind of entry meets a session that is in the journal, and one that is
/// in its file.
fn script() -> Vec<Action> {
    let [first, second, third, fourth] = [1, 2, 3, 4].map(id);
    vec![
        Action::Commit(vec![checkpoint(first, 0), checkpoint(second, 0), checkpoint(third, 0)]),
        Action::Commit(vec![updates(first, 1), updates(second, 1), updates(first, 2)]),
        Action::Acquire(third),
        Action::Compact,
        Action::Commit(vec![updates(first, 3), checkpoint(second, 4), checkpoint(fourth, 0)]),
        Action::Commit(vec![updates(second, 5), StorageWrite::Delete(third), updates(first, 4)]),
        Action::Acquire(first),
        Action::Commit(vec![StorageWrite::Delete(fourth)]),
        Action::Restart,
        Action::AcquireAll,
        Action::Commit(vec![updates(second, 6), checkpoint(third, 9)]),
        Action::Compact,
    ]
}

impl Action {
    /// Returns each state through which the action passes, from `before` to its result.
    fn states(&self, before: &Model) -> Vec<Model> {
        let mut model = before.clone();
        let mut states = vec![model.clone()];
        match self {
            Self::Commit(writes) => {
                for write in writes {
                    apply(&mut model, write);
                    states.push(model.clone());
                }
            }
            Self::Acquire(session) => {
                model.get_mut(session).unwrap().epoch += 1;
                states.push(model);
            }
            Self::AcquireAll => {
                for records in model.values_mut() {
                    records.epoch += 1;
                }
                states.push(model);
            }
            Self::Compact | Self::Restart => {}
        }
        states
    }

    /// Returns whether the action succeeded. It also waits for any compaction, so that the steps have
    /// one order.
    fn run(&self, storage: &mut FolderStorage) -> bool {
        let has_succeeded = match self {
            Self::Commit(writes) => storage.commit(writes).is_ok(),
            Self::Acquire(session) => storage.acquire(*session, NO_TAKEOVER).is_ok(),
            Self::AcquireAll => storage.acquire_all().is_ok(),
            Self::Compact => compact(storage).is_ok(),
            Self::Restart => {
                storage.close();
                storage.sessions().is_ok()
            }
        };

        if let Some(sessions) = &mut storage.sessions {
            drop(sessions.wait_for_compaction());
        }
        has_succeeded
    }
}

/// Asserts that each session is as in one of the `allowed` states.
fn assert_is_among(found: &Model, allowed: &[Model], context: &str) {
    for session in (1..=4).map(id) {
        let is_allowed = allowed.iter().any(|model| model.get(&session) == found.get(&session));
        let shape = found.get(&session).map(|found| (found.epoch, found.records.len()));
        assert!(is_allowed, "{context}: {session} has the epoch and record count {shape:?}");
    }
}

/// What a disk has made durable, and the folders that a crash before each step could have left.
pub(super) struct CrashRecorder {
    folder: PathBuf,
    /// The inode of each name at the last sync of the folder.
    synced_names: BTreeMap<String, u64>,
    synced_contents: BTreeMap<u64, Vec<u8>>,
    /// Every file stays open, so that it can be read after its removal and its inode is not reused.
    files: BTreeMap<u64, File>,
    rng: ChaCha8Rng,
    pub images: Vec<Image>,
}

impl CrashRecorder {
    pub(super) fn new(folder: &Path) -> Self {
        Self {
            folder: folder.to_owned(),
            synced_names: BTreeMap::new(),
            synced_contents: BTreeMap::new(),
            files: BTreeMap::new(),
            rng: ChaCha8Rng::seed_from_u64(1),
            images: vec![],
        }
    }

    pub(super) fn observe(&mut self, step: Step) {
        self.crash();
        match step {
            Step::Change => {}
            Step::SyncFile(file) => {
                self.synced_contents.insert(file.metadata().unwrap().ino(), read_all(file));
            }
            Step::SyncFolder => self.synced_names = self.current_names(),
        }
    }

    /// Records the folder after a kill, and after losses of power that keep none or some of the changes
    /// that were not synced.
    fn crash(&mut self) {
        let names = self.current_names();
        for survival in [1.0, 0.0, 0.5, 0.5] {
            let image = self.image(&names, survival);
            self.images.push(image);
        }
    }

    fn current_names(&mut self) -> BTreeMap<String, u64> {
        let mut names = BTreeMap::new();
        for name in Disk::new(self.folder.clone()).names().unwrap() {
            let file = File::open(self.folder.join(&name)).unwrap();
            let inode = file.metadata().unwrap().ino();
            self.files.insert(inode, file);
            names.insert(name, inode);
        }
        names
    }

    /// Keeps each change of a name, a length or a sector with the probability `survival`.
    fn image(&mut self, names: &BTreeMap<String, u64>, survival: f64) -> Image {
        let mut all_names = self.synced_names.clone();
        all_names.extend(names.clone());

        let mut image = Image::new();
        for name in all_names.into_keys() {
            let names = if self.rng.random_bool(survival) { names } else { &self.synced_names };
            let Some(inode) = names.get(&name) else { continue };
            let current = read_all(&self.files[inode]);
            let mut contents = self.synced_contents.get(inode).cloned().unwrap_or_default();

            if self.rng.random_bool(survival) {
                contents.resize(current.len(), 0);
            }
            for (old, new) in contents.chunks_mut(SECTOR_BYTES).zip(current.chunks(SECTOR_BYTES)) {
                if self.rng.random_bool(survival) {
                    let length = old.len().min(new.len());
                    old[..length].copy_from_slice(&new[..length]);
                }
            }
            image.insert(name, contents);
        }
        image
    }
}

fn read_all(file: &File) -> Vec<u8> {
    let mut contents = vec![0; file.metadata().unwrap().len() as usize];
    file.read_exact_at(&mut contents, 0).unwrap();
    contents
}

/// Opens `image`, checks its sessions, and checks that they take further writes and a compaction.
pub(super) fn check_recovery(image: &Image, allowed: &[Model], context: &str) {
    let folder = folder_with(image);
    let mut storage = FolderStorage::open(folder.path()).unwrap();
    let mut model = contents(&mut storage);
    assert_is_among(&model, allowed, context);

    let writes = Vec::from_iter(model.keys().map(|session| updates(*session, 100)));
    commit(&mut storage, &mut model, &writes);
    storage.close();
    compact(&mut storage).unwrap();
    assert!(contents(&mut storage) == model, "{context}");
}

#[test]
fn crash_at_any_step_loses_only_the_unfinished_call() {
    let folder = scratch_folder();
    let recorder = Arc::new(Mutex::new(CrashRecorder::new(folder.path())));
    let observer = recorder.clone();
    let mut storage = observed(folder.path(), move |step| {
        observer.lock().unwrap().observe(step);
        Ok(())
    });
    let take_images = || std::mem::take(&mut recorder.lock().unwrap().images);

    let mut model = Model::new();
    for (index, action) in script().iter().enumerate() {
        let mut states = action.states(&model);
        assert!(action.run(&mut storage));

        let images = take_images();
        assert!(!images.is_empty());
        for (number, image) in images.iter().enumerate() {
            check_recovery(image, &states, &format!("action {index}, image {number}"));
        }

        model = states.pop().unwrap();
        recorder.lock().unwrap().crash();
        for image in take_images() {
            check_recovery(&image, std::slice::from_ref(&model), &format!("after action {index}"));
        }
    }
}

#[test]
fn failure_of_any_step_loses_nothing_that_was_acknowledged() {
    for failing_step in 0.. {
        let folder = scratch_folder();
        let steps = Arc::new(AtomicUsize::new(0));
        let counter = steps.clone();
        let mut storage = observed(folder.path(), move |_| {
            let fails = counter.fetch_add(1, Ordering::Relaxed) == failing_step;
            if fails { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
        });

        let mut model = Model::new();
        for (index, action) in script().iter().enumerate() {
            let context = format!("step {failing_step}, action {index}");
            let states = action.states(&model);
            model = states.last().unwrap().clone();

            if !action.run(&mut storage) {
                check_recovery(&image_of(folder.path()), &states, &context);
                rewrite(&mut storage, action, &model);
            }
            assert!(contents(&mut storage) == model, "{context}");
        }
        check_recovery(&image_of(folder.path()), &[model], &format!("step {failing_step}"));

        if steps.load(Ordering::Relaxed) <= failing_step {
            assert!(failing_step > 50);
            break;
        }
    }
}

/// Brings the store to `model` after `action` has failed. Like the server, it writes checkpoints.
fn rewrite(storage: &mut FolderStorage, action: &Action, model: &Model) {
    let sessions = match action {
        Action::Commit(writes) => writes.iter().map(StorageWrite::session).collect(),
        Action::Acquire(session) => vec![*session],
        Action::AcquireAll => model.keys().copied().collect(),
        Action::Compact | Action::Restart => vec![],
    };

    let mut writes = vec![];
    for session in sessions {
        let Some(Records { epoch, records }) = model.get(&session) else {
            writes.push(StorageWrite::Delete(session));
            continue;
        };
        writes.push(StorageWrite::Checkpoint {
            session,
            epoch: *epoch,
            version: SystemVersion(0),
            record: records[0].clone(),
            archive: None,
        });
        for (number, record) in (1..).zip(&records[1..]) {
            let record = record.clone();
            writes.push(StorageWrite::Updates { session, number, version: None, record });
        }
    }
    assert!(Action::Commit(writes).run(storage));
}

#[test]
fn every_lack_of_room_is_reported_as_a_full_store() {
    use rustix::io::Errno;

    for errno in [Errno::NOSPC, Errno::DQUOT, Errno::FBIG, Errno::IO] {
        let folder = scratch_folder();
        let is_failing = Arc::new(AtomicBool::new(false));
        let is_failing_now = is_failing.clone();
        let mut storage = observed(folder.path(), move |_| {
            if is_failing_now.load(Ordering::Relaxed) { Err(errno.into()) } else { Ok(()) }
        });
        storage.commit(&[checkpoint(id(1), 0)]).unwrap();

        is_failing.store(true, Ordering::Relaxed);
        let failures = storage.commit(&[updates(id(1), 1)]).unwrap_err();

        assert_eq!(failures[&id(1)] == StorageError::Full, errno != Errno::IO, "{errno}");
    }
}

#[test]
fn write_that_is_rejected_for_a_full_store_is_never_recovered() {
    // Some file systems report a lack of space only at the sync.
    for (first_failure, failures) in (0..6).flat_map(|first| [(first, 1), (first, 100)]) {
        let folder = scratch_folder();
        let steps = Arc::new(AtomicUsize::new(1_000));
        let counter = steps.clone();
        let mut storage = observed(folder.path(), move |_| {
            let step = counter.fetch_add(1, Ordering::Relaxed);
            let fails = (first_failure..first_failure + failures).contains(&step);
            if fails { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
        });
        let mut model = Model::new();
        commit(&mut storage, &mut model, &[checkpoint(id(1), 0)]);

        steps.store(0, Ordering::Relaxed);
        let result = storage.commit(&[updates(id(1), 1)]);
        drop(storage.sessions.as_mut().unwrap().wait_for_compaction());

        if result == Err([(id(1), StorageError::Full)].into()) {
            let context = format!("{failures} failures from step {first_failure}");
            check_recovery(&image_of(folder.path()), &[model], &context);
        }
    }
}

#[test]
fn commit_takes_one_sync_for_any_number_of_sessions() {
    for count in [1, 1_000] {
        let folder = tempfile::tempdir().unwrap();
        let syncs = Arc::new(AtomicUsize::new(0));
        let counter = syncs.clone();
        let mut storage = observed(folder.path(), move |step| {
            counter.fetch_add(usize::from(!matches!(step, Step::Change)), Ordering::Relaxed);
            Ok(())
        });
        storage.sessions().unwrap();

        let kinds: [fn(SessionId) -> StorageWrite; 3] =
            [|session| checkpoint(session, 0), |session| updates(session, 1), StorageWrite::Delete];
        for kind in kinds {
            syncs.store(0, Ordering::Relaxed);
            storage.commit(&Vec::from_iter((0..count).map(id).map(kind))).unwrap();
            assert_eq!(syncs.load(Ordering::Relaxed), 1);
        }
    }
}

#[test]
fn start_takes_the_same_syncs_for_any_number_of_sessions() {
    let syncs_for = |count: u128| {
        let folder = scratch_folder();
        let writes = Vec::from_iter((0..count).map(|number| checkpoint(id(number), 4)));
        FolderStorage::open(folder.path()).unwrap().commit(&writes).unwrap();

        let syncs = Arc::new(AtomicUsize::new(0));
        let counter = syncs.clone();
        let mut storage = observed(folder.path(), move |step| {
            let is_compaction = std::thread::current().name() == Some("compaction");
            let is_awaited_sync = !is_compaction && !matches!(step, Step::Change);
            counter.fetch_add(usize::from(is_awaited_sync), Ordering::Relaxed);
            Ok(())
        });
        let next_epoch = |storage: &mut FolderStorage, session| {
            storage.acquire(session, NO_TAKEOVER).unwrap().acquired().unwrap().epoch
        };
        for session in storage.acquire_all().unwrap() {
            assert_eq!(next_epoch(&mut storage, session), 5);
        }
        let syncs_of_start = syncs.load(Ordering::Relaxed);

        assert_eq!(next_epoch(&mut storage, id(0)), 6);
        syncs_of_start
    };

    assert_eq!(syncs_for(1), syncs_for(300));
}

/// Returns whether a file in `folder` has a part of a record of `session`.
fn has_data_of(folder: &Path, session: SessionId) -> bool {
    let start = format!("<{session} ");
    image_of(folder).values().any(|file| memchr::memmem::find(file, start.as_bytes()).is_some())
}

#[test]
fn deletion_erases_the_records_wherever_a_compaction_has_got_to() {
    let [deleted, other] = [1, 2].map(id);
    // One file is replaced and one extended, and then the manifest is saved.
    let syncs_of_compaction = 6;
    for syncs_before in 0..syncs_of_compaction {
        let folder = scratch_folder();
        let (paused, is_paused) = mpsc::channel();
        let (resume, resumed) = mpsc::channel();
        let resumed = Mutex::new(resumed);
        let syncs_left = Arc::new(AtomicUsize::new(usize::MAX));
        let countdown = syncs_left.clone();
        let mut storage = observed(folder.path(), move |step| {
            let is_compaction = std::thread::current().name() == Some("compaction");
            let is_sync = is_compaction && !matches!(step, Step::Change);
            if is_sync && countdown.fetch_sub(1, Ordering::Relaxed) == 0 {
                paused.send(()).unwrap();
                resumed.lock().unwrap().recv().unwrap()
            }
            Ok(())
        });

        // The session has a file, and obsolete and current records in a sealed and the active journal.
        let mut model = Model::new();
        commit(&mut storage, &mut model, &[checkpoint(deleted, 0), checkpoint(other, 0)]);
        compact(&mut storage).unwrap();
        commit(&mut storage, &mut model, &[updates(deleted, 1), updates(other, 1)]);
        commit(&mut storage, &mut model, &[checkpoint(deleted, 2), updates(other, 2)]);
        syncs_left.store(syncs_before, Ordering::Relaxed);
        storage.ensure_open().unwrap().compact_in_background().unwrap();
        is_paused.recv().unwrap();
        commit(&mut storage, &mut model, &[updates(deleted, 3), updates(other, 3)]);

        commit(&mut storage, &mut model, &[StorageWrite::Delete(deleted)]);
        let mut without_indexes = image_of(folder.path());
        without_indexes.retain(|name, _| !name.ends_with(".index"));
        resume.send(()).unwrap();
        storage.ensure_open().unwrap().wait_for_compaction().unwrap();

        let context = format!("after {syncs_before} syncs");
        assert!(!has_data_of(folder.path(), deleted), "{context}");
        assert!(folder.path().join("journal-2").exists(), "a deletion needs no compaction");
        // The erased records must not look like the end of their journals.
        check_recovery(&without_indexes, &[model], &context);
    }
}

#[test]
fn commits_and_reads_proceed_while_a_compaction_waits_for_the_disk() {
    let folder = scratch_folder();
    let (reached_sync, at_sync) = mpsc::channel();
    let (resume, resumed) = mpsc::channel();
    let resumed = Mutex::new(resumed);
    let is_slow = Arc::new(AtomicBool::new(false));
    let is_slow_now = is_slow.clone();
    let mut storage = observed(folder.path(), move |step| {
        let is_compaction = std::thread::current().name() == Some("compaction");
        if is_compaction && is_slow_now.load(Ordering::Relaxed) && !matches!(step, Step::Change) {
            reached_sync.send(matches!(step, Step::SyncFolder)).unwrap();
            resumed.lock().unwrap().recv().unwrap()
        }
        Ok(())
    });

    let [appended, replaced, deleted] = [1, 2, 3].map(id);
    let mut model = Model::new();
    commit(&mut storage, &mut model, &[appended, replaced].map(|session| checkpoint(session, 0)));
    compact(&mut storage).unwrap();
    let writes = [updates(appended, 1), checkpoint(replaced, 1), checkpoint(deleted, 1)];
    commit(&mut storage, &mut model, &writes);

    is_slow.store(true, Ordering::Relaxed);
    storage.ensure_open().unwrap().compact_in_background().unwrap();
    let mut folder_syncs = 0;
    for number in 2.. {
        folder_syncs += usize::from(at_sync.recv().unwrap());
        let writes =
            [updates(appended, number), updates(replaced, number), StorageWrite::Delete(deleted)];
        commit(&mut storage, &mut model, &writes);
        let found = contents(&mut storage);

        resume.send(()).unwrap();
        assert!(found == model);
        // A compaction ends with two syncs of the folder.
        if folder_syncs == 2 {
            break;
        }
    }

    is_slow.store(false, Ordering::Relaxed);
    compact(&mut storage).unwrap();
    assert!(contents(&mut storage) == model);
    assert!(!folder.path().join(deleted.to_string()).exists());
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the compaction's thread runs in real time")]
fn compaction_that_is_not_awaited_pauses_between_sessions() {
    const SESSIONS: u32 = 10;
    let folder = scratch_folder();
    let (synced, syncs) = mpsc::channel();
    let mut storage = observed(folder.path(), move |step| {
        let is_compaction = std::thread::current().name() == Some("compaction");
        if is_compaction && matches!(step, Step::SyncFile(_)) {
            let _ = synced.send(Instant::now());
        }
        Ok(())
    });

    let writes = Vec::from_iter((1..=SESSIONS).map(|number| checkpoint(id(number.into()), 0)));
    storage.commit(&writes).unwrap();
    storage.ensure_open().unwrap().compact_in_background().unwrap();

    // A new file takes one sync.
    let times = Vec::from_iter(syncs.iter().take(SESSIONS as usize));
    assert!(times.array_windows().all(|[earlier, later]| *later - *earlier >= PAUSE));
}

/// Returns a folder in which each of four sessions has records in its file and in `journal-1`.
fn folder_to_damage() -> (Image, Model) {
    let folder = scratch_folder();
    let mut storage = FolderStorage::open(folder.path()).unwrap();
    let sessions = [1, 2, 3, 4].map(id);

    let mut model = Model::new();
    commit(&mut storage, &mut model, &sessions.map(|session| checkpoint(session, 0)));
    for number in 1..=3 {
        commit(&mut storage, &mut model, &sessions.map(|session| updates(session, number)));
        if number == 1 {
            compact(&mut storage).unwrap();
        }
    }
    (image_of(folder.path()), model)
}

/// Returns the sessions that have a record in `original` which is no longer the same in `damaged`.
fn sessions_hit(model: &Model, original: &[u8], damaged: &[u8]) -> Vec<SessionId> {
    let is_hit = |record: &Vec<u8>| {
        let start = memchr::memmem::find(original, record);
        start.is_some_and(|start| damaged.get(start..start + record.len()) != Some(record))
    };
    let hit = model.iter().filter(|(_, records)| records.records.iter().any(is_hit));
    hit.map(|(session, _)| *session).collect()
}

#[test]
fn damage_is_reported_for_exactly_the_sessions_that_it_hits() {
    let (intact, model) = folder_to_damage();
    let session_file = id(2).to_string();
    let mut rng = ChaCha8Rng::seed_from_u64(3);

    for name in ["journal-1", "journal-1.index", &session_file] {
        let original = &intact[name];
        let used_bytes = original.iter().rposition(|byte| *byte != 0).unwrap() + 1;
        for round in 0..300 {
            let offset = rng.random_range(0..used_bytes);
            let mut damaged = original.clone();
            match round % 3 {
                0 => damaged[offset] ^= 1 << rng.random_range(0..8),
                1 => damaged[offset..used_bytes.min(offset + 2 * SECTOR_BYTES)].fill(0),
                _ => damaged.truncate(offset),
            }

            // Every byte of a session's file is needed. Headers of the journal have a copy.
            let is_session_file = name == session_file;
            let hit = if is_session_file {
                vec![id(2)]
            } else {
                sessions_hit(&model, original, &damaged)
            };
            let mut image = intact.clone();
            image.insert(name.to_owned(), damaged);
            check_damage(&image, &model, &hit, &format!("{name}, round {round}"));
        }
    }
}

#[test]
fn missing_file_is_reported_for_the_sessions_that_need_it() {
    let (intact, model) = folder_to_damage();
    let session_file = id(2).to_string();
    let cases = [
        ("journal-1", Vec::from_iter(model.keys().copied())),
        ("journal-1.index", vec![]),
        (&session_file, vec![id(2)]),
    ];

    for (name, hit) in cases {
        let mut image = intact.clone();
        image.remove(name);
        check_damage(&image, &model, &hit, name);
    }
}

/// Asserts that `image` is refused, or that each session is as in `model` or reported as damaged. That
/// must also hold at the next start. Returns whether it is refused.
fn check_no_rollback(image: &Image, model: &Model, context: &str) -> bool {
    let folder = folder_with(image);
    for _ in 0..2 {
        let Ok(mut storage) = FolderStorage::open(folder.path()) else {
            assert!(image_of(folder.path()) == *image, "{context}: the files have changed");
            return true;
        };
        let found = contents(&mut storage);
        assert!(found.keys().eq(model.keys()), "{context}: sessions have gone or returned");
        for (session, records) in &found {
            let is_loud = is_reported_as_damaged(records);
            assert!(is_loud || *records == model[session], "{context}: {session} is rolled back");
        }
    }
    false
}

/// Returns a folder with a deletion and several commits in `journal-1`, and one session that has only a
/// file. It is as a kill leaves it, and as a clean shutdown does.
fn folders_with_history() -> ([Image; 2], Model) {
    let folder = scratch_folder();
    let mut storage = FolderStorage::open(folder.path()).unwrap();
    let [updated, replaced, deleted, idle, created] = [1, 2, 3, 4, 5].map(id);

    let mut model = Model::new();
    let first = [updated, replaced, deleted, idle].map(|session| checkpoint(session, 0));
    commit(&mut storage, &mut model, &first);
    compact(&mut storage).unwrap();
    commit(&mut storage, &mut model, &[updates(updated, 1), updates(deleted, 1)]);
    commit(&mut storage, &mut model, &[checkpoint(replaced, 2), checkpoint(created, 0)]);
    commit(&mut storage, &mut model, &[StorageWrite::Delete(deleted), updates(created, 1)]);
    commit(&mut storage, &mut model, &[updates(updated, 2), updates(replaced, 3)]);

    let killed = image_of(folder.path());
    storage.close();
    ([killed, image_of(folder.path())], model)
}

fn flip_used_bit(file: &mut [u8], rng: &mut ChaCha8Rng) {
    let used_bytes = file.iter().rposition(|byte| *byte != 0).unwrap() + 1;
    // Headers are short, so half of the flips go to the first one.
    let end = if rng.random() { Header::BYTES } else { used_bytes };
    file[rng.random_range(0..end)] ^= 1 << rng.random_range(0..8);
}

#[test]
fn flipped_bit_in_a_journal_without_its_index_rolls_nothing_back() {
    let (images, model) = folders_with_history();
    let mut rng = ChaCha8Rng::seed_from_u64(4);

    let mut refusals = 0;
    for round in 0..200 {
        let mut image = images[round % 2].clone();
        flip_used_bit(image.get_mut("journal-1").unwrap(), &mut rng);
        if rng.random() {
            image.remove("journal-1.index");
        } else {
            image.get_mut("journal-1.index").unwrap().clear();
        }
        refusals += usize::from(check_no_rollback(&image, &model, &format!("round {round}")));
    }
    assert!((1..200).contains(&refusals), "a damaged record affects only its session");
}

#[test]
fn flipped_bit_that_the_index_has_not_caught_up_with_rolls_nothing_back() {
    let ([mut killed, _], model) = folders_with_history();
    let mut rng = ChaCha8Rng::seed_from_u64(5);
    killed.get_mut("journal-1.index").unwrap().fill(0);

    // Damage to the last commit is the same on the disk as an interrupted write.
    let last_record = record(id(1), 2);
    let last_commit = memchr::memmem::find(&killed["journal-1"], &last_record).unwrap();
    for round in 0..200 {
        let mut image = killed.clone();
        let journal = image.get_mut("journal-1").unwrap();
        flip_used_bit(&mut journal[..last_commit - Header::BYTES], &mut rng);
        check_no_rollback(&image, &model, &format!("round {round}"));
    }
}

#[test]
fn removing_or_emptying_any_files_rolls_nothing_back() {
    let (images, model) = folders_with_history();
    let names = ["journal-1", "journal-1.index"].map(str::to_owned);
    let names = [names, [id(1), id(4)].map(|session| session.to_string())].concat();

    for (number, intact) in images.iter().enumerate() {
        // Each digit to the base 3 says what happens to one file.
        for case in 0..3_usize.pow(4) {
            let mut image = intact.clone();
            for (digit, name) in (0..).zip(&names) {
                match case / 3_usize.pow(digit) % 3 {
                    0 => {}
                    1 => image.get_mut(name).unwrap().clear(),
                    _ => drop(image.remove(name)),
                }
            }
            let is_refused = check_no_rollback(&image, &model, &format!("{number}, case {case}"));
            let has_lost_both = case % 3 != 0 && case / 3 % 3 != 0;
            assert_eq!(is_refused, has_lost_both, "{number}, case {case}");
        }
    }
}

#[test]
fn journal_and_index_that_are_cut_off_after_a_shutdown_are_refused() {
    let ([_, mut image], model) = folders_with_history();
    let first_entry = Header::BYTES + record(id(1), 1).len();
    image.get_mut("journal-1").unwrap()[first_entry..].fill(0);
    image.get_mut("journal-1.index").unwrap()[Header::BYTES..].fill(0);

    assert!(check_no_rollback(&image, &model, "cut off"));
}

#[test]
fn removal_of_either_journal_during_a_compaction_rolls_nothing_back() {
    let ([killed, _], model) = folders_with_history();
    for (step, intact) in images_during_compaction(&killed).into_iter().enumerate() {
        for journal in ["journal-1", "journal-2"] {
            let mut image = intact.clone();
            image.retain(|name, _| !name.starts_with(journal) && !name.ends_with(".new"));
            check_no_rollback(&image, &model, &format!("step {step}, {journal}"));
        }
    }
}

#[test]
fn older_copy_of_a_file_is_reported() {
    let (older, mut model) = folder_to_damage();
    let folder = folder_with(&older);
    let mut storage = FolderStorage::open(folder.path()).unwrap();
    // One file grows, and the other shrinks.
    commit(&mut storage, &mut model, &[updates(id(1), 4), checkpoint(id(2), 4)]);
    compact(&mut storage).unwrap();

    let mut image = image_of(folder.path());
    for name in [id(1), id(2)].map(|session| session.to_string()) {
        image.insert(name.clone(), older[&name].clone());
    }
    check_damage(&image, &model, &[id(1), id(2)], "older copies");
}

#[test]
fn damaged_manifest_is_refused_and_a_missing_one_is_written_again() {
    let ([mut image, _], model) = folders_with_history();
    image.get_mut("manifest").unwrap()[3] ^= 1;
    assert!(check_no_rollback(&image, &model, "damaged"));

    image.remove("manifest");
    check_damage(&image, &model, &[], "missing");

    image.retain(|name, _| !name.starts_with("journal-"));
    assert!(check_no_rollback(&image, &model, "missing with the journal"));
}

#[test]
fn journal_that_is_removed_while_in_use_rolls_nothing_back_after_a_restart() {
    let (image, mut model) = folder_to_damage();
    let folder = folder_with(&image);
    let mut storage = FolderStorage::open(folder.path()).unwrap();
    storage.ensure_open().unwrap().wait_for_compaction().unwrap();
    commit(&mut storage, &mut model, &[updates(id(1), 4), StorageWrite::Delete(id(2))]);

    for name in ["journal-2", "journal-2.index"] {
        fs::remove_file(folder.path().join(name)).unwrap();
    }
    commit(&mut storage, &mut model, &[updates(id(3), 4)]);
    storage.close();

    check_damage(&image_of(folder.path()), &model, &[id(1)], "after the restart");
}

#[test]
fn damaged_session_has_all_records_before_the_damage_and_no_later_ones() {
    let (intact, model) = folder_to_damage();
    let records = &model[&id(2)].records;
    let session_file = id(2).to_string();

    for (position, name) in [(1, session_file.as_str()), (2, "journal-1"), (3, "journal-1")] {
        let start = memchr::memmem::find(&intact[name], &records[position]).unwrap();
        let mut flipped = intact.clone();
        flipped.get_mut(name).unwrap()[start] ^= 1;
        let mut truncated = intact.clone();
        truncated.get_mut(name).unwrap().truncate(start + 1);

        for image in [flipped, truncated] {
            let folder = folder_with(&image);
            let found = contents(&mut FolderStorage::open(folder.path()).unwrap());
            let mut undamaged = found[&id(2)].records.clone();
            undamaged.retain(|record| records.contains(record));
            assert!(undamaged == records[..position], "record {position}");
        }
    }
}

/// Returns the folders that a kill before each step of opening and compacting `image` leaves.
fn images_during_compaction(image: &Image) -> Vec<Image> {
    let folder = folder_with(image);
    let path = folder.path().to_owned();
    let (sender, images) = mpsc::channel();
    let mut storage = observed(folder.path(), move |_| {
        sender.send(image_of(&path)).unwrap();
        Ok(())
    });

    storage.ensure_open().unwrap().wait_for_compaction().unwrap();
    images.try_iter().collect()
}

#[test]
fn damaged_header_after_a_kill_in_a_compaction_rolls_nothing_back() {
    let (earlier, mut model) = folder_to_damage();
    let folder = folder_with(&earlier);
    let mut storage = FolderStorage::open(folder.path()).unwrap();
    commit(&mut storage, &mut model, &[checkpoint(id(1), 5)]);
    commit(&mut storage, &mut model, &[updates(id(1), 6), StorageWrite::Delete(id(2))]);
    storage.close();
    let intact = image_of(folder.path());

    let second_header = Header::BYTES + record(id(1), 5).len();
    for (step, mut image) in images_during_compaction(&intact).into_iter().enumerate() {
        if let Some(journal) = image.get_mut("journal-2") {
            journal[second_header] ^= 1;
        }
        check_damage(&image, &model, &[], &format!("step {step}"));
    }
}

#[test]
fn kill_while_a_journal_is_created_leaves_emergency_space() {
    let (mut image, _) = folder_to_damage();
    image.insert("journal-2".to_owned(), vec![]);
    let folder = folder_with(&image);

    // As on a full disk, the new journal cannot grow.
    let new_journal = folder.path().join("journal-2");
    let mut storage = observed(folder.path(), move |_| {
        if fs::metadata(&new_journal).is_ok_and(|metadata| metadata.len() > 0) {
            File::create(&new_journal)?;
            return Err(io::ErrorKind::StorageFull.into());
        }
        Ok(())
    });

    assert!(storage.acquire(id(1), NO_TAKEOVER).is_ok());
}

#[test]
fn damaged_epoch_floor_is_refused() {
    let ([mut image, _], model) = folders_with_history();
    image.get_mut("epoch-floor").unwrap()[0] ^= 1;
    assert!(check_no_rollback(&image, &model, "damaged"));

    image.remove("epoch-floor");
    check_damage(&image, &model, &[], "missing");
}

/// Asserts that exactly the `hit` sessions are damaged, and still are after a compaction.
fn check_damage(image: &Image, model: &Model, hit: &[SessionId], context: &str) {
    let folder = folder_with(image);
    for _ in 0..2 {
        let found = contents(&mut FolderStorage::open(folder.path()).unwrap());
        assert!(found.keys().eq(model.keys()), "{context}");

        for (session, records) in &found {
            if hit.contains(session) {
                assert!(is_reported_as_damaged(records), "{context}: {session}");
            } else {
                assert!(*records == model[session], "{context}: {session}");
            }
        }
    }
}

#[test]
fn damage_to_both_copies_of_a_header_is_refused() {
    let (mut image, _) = folder_to_damage();
    for name in ["journal-1", "journal-1.index"] {
        image.get_mut(name).unwrap()[0] ^= 1;
    }

    let folder = folder_with(&image);
    assert!(FolderStorage::open(folder.path()).is_err());
    assert!(image_of(folder.path()) == image, "the files must be left as they are");
}

#[test]
fn interrupted_write_is_reported_once_and_its_successors_never_reappear() {
    let folder = scratch_folder();
    let mut storage = FolderStorage::open(folder.path()).unwrap();
    storage.commit(&[updates(id(1), 1)]).unwrap_err();
    storage.commit(&[checkpoint(id(1), 0), updates(id(1), 1), updates(id(1), 2)]).unwrap();

    // The checkpoint and the second update have reached the disk, but not the first.
    let mut image = image_of(folder.path());
    image.get_mut("journal-0.index").unwrap().fill(0);
    let entry_bytes = Header::BYTES + record(id(1), 0).len();
    image.get_mut("journal-0").unwrap()[2 * entry_bytes - 1] = 0;

    // As on a full disk, no new journal can be created, so the old one is continued.
    let folder = folder_with(&image);
    let next_index = folder.path().join("journal-1.index");
    let mut storage = observed(folder.path(), move |step| match step {
        Step::Change if next_index.exists() => {
            fs::remove_file(&next_index)?;
            Err(io::ErrorKind::StorageFull.into())
        }
        _ => Ok(()),
    });
    let mut acquire = || storage.acquire(id(1), NO_TAKEOVER).unwrap().acquired().unwrap();
    assert!(acquire().is_truncated);
    assert!(!acquire().is_truncated);

    // This write ends where the second update began.
    let record = vec![7; entry_bytes - 3 * Header::BYTES];
    let write = StorageWrite::Updates { session: id(1), number: 1, version: None, record };
    storage.commit(std::slice::from_ref(&write)).unwrap();

    let folder = folder_with(&image_of(folder.path()));
    let found = contents(&mut FolderStorage::open(folder.path()).unwrap());
    assert_eq!(found[&id(1)].records[1..], [write.record()]);
}

#[test]
fn file_that_is_changed_while_in_use_takes_no_updates_until_the_next_checkpoint() {
    let folder = scratch_folder();
    let mut storage = FolderStorage::open(folder.path()).unwrap();
    let [rolled_back, removed, untouched] = [1, 2, 3].map(id);
    let sessions = [rolled_back, removed, untouched];
    let path = |session: SessionId| folder.path().join(session.to_string());

    let mut model = Model::new();
    commit(&mut storage, &mut model, &sessions.map(|session| checkpoint(session, 0)));
    compact(&mut storage).unwrap();
    let older = fs::read(path(rolled_back)).unwrap();
    commit(&mut storage, &mut model, &sessions.map(|session| updates(session, 1)));
    compact(&mut storage).unwrap();

    fs::write(path(rolled_back), older).unwrap();
    fs::remove_file(path(removed)).unwrap();
    let failures = storage.commit(&sessions.map(|session| updates(session, 2))).unwrap_err();
    assert!(failures.keys().eq(&[rolled_back, removed]));
    assert!(is_reported_as_damaged(&contents(&mut storage)[&rolled_back]));

    apply(&mut model, &updates(untouched, 2));
    commit(&mut storage, &mut model, &[rolled_back, removed].map(|session| checkpoint(session, 3)));
    assert!(contents(&mut storage) == model);
}

#[test]
fn journal_stays_bounded() {
    const MIB: u64 = 1 << 20;
    let folder = tempfile::tempdir().unwrap();
    let mut storage = FolderStorage::open(folder.path()).unwrap();
    let write = [StorageWrite::Checkpoint {
        session: id(1),
        epoch: 0,
        version: SystemVersion(0),
        record: vec![1; 6 * MIB as usize],
        archive: None,
    }];

    for _ in 0..9 {
        storage.commit(&write).unwrap();
        storage.ensure_open().unwrap().wait_for_compaction().unwrap();

        let files = fs::read_dir(folder.path()).unwrap();
        let bytes: u64 = files.map(|file| file.unwrap().metadata().unwrap().len()).sum();
        assert!(bytes < (6 + 16 + 1) * MIB, "{bytes}");
    }
}
