//! Tests of the upgrade from layout 12 on a disk that loses power, is full or has damaged files.
//! `tests/it/http/sessions/upgrades.rs` opens a folder that the earlier version has written.

use std::fs::File;
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use super::FolderStorage;
use super::disk::Step;
use super::fault_tests::{
    CrashRecorder, Image, Model, Records, check_recovery, contents, folder_with, id, image_of,
    is_reported_as_damaged, observed, record,
};
use crate::SessionLog;

/// Returns three sessions, with up to two updates.
fn old_sessions() -> Model {
    let session = |number: u64| {
        let session = id(number.into());
        let records = (0..number).map(|update| record(session, update)).collect();
        (session, Records { epoch: 10 * number, records })
    };
    (1..=3).map(session).collect()
}

fn old_header(length: usize, number: u64) -> Vec<u8> {
    let fields = [length as u64, number].map(u64::to_le_bytes).concat();
    [&fields[..], &blake3::hash(&fields).as_bytes()[..8]].concat()
}

fn old_record(number: u64, record: &[u8]) -> Vec<u8> {
    [&old_header(record.len(), number)[..], record, &[0xff]].concat()
}

fn old_folder(sessions: &Model) -> Image {
    let mut image = Image::from([("format".into(), b"12\n".to_vec()), ("lock".into(), vec![])]);
    for (session, Records { epoch, records }) in sessions {
        let numbered = (0..).zip(records);
        let body = Vec::from_iter(numbered.flat_map(|(number, record)| old_record(number, record)));
        image.insert(session.to_string(), [old_header(24 + body.len(), *epoch), body].concat());
    }
    image
}

fn upgraded(image: &Image) -> Model {
    let folder = folder_with(image);
    contents(&mut FolderStorage::open(folder.path()).unwrap())
}

/// Asserts that the earlier version finds its own files in a folder that is still marked as its own.
fn assert_is_old_or_upgraded(image: &Image, old: &Image, context: &str) {
    if image["format"] == old["format"] {
        assert!(old.iter().all(|(name, file)| image.get(name) == Some(file)), "{context}");
    }
}

#[test]
fn crash_at_any_step_of_an_upgrade_loses_nothing() {
    let sessions = old_sessions();
    let old = old_folder(&sessions);
    let folder = folder_with(&old);
    let mut recorder = CrashRecorder::new(folder.path());
    for name in old.keys() {
        recorder.observe(Step::SyncFile(&File::open(folder.path().join(name)).unwrap()));
    }
    recorder.observe(Step::SyncFolder);
    recorder.images.clear();

    let recorder = Arc::new(Mutex::new(recorder));
    let observer = recorder.clone();
    let mut storage = observed(folder.path(), move |step| {
        observer.lock().unwrap().observe(step);
        Ok(())
    });
    storage.ensure_open().unwrap().wait_for_compaction().unwrap();
    assert!(contents(&mut storage) == sessions);

    let images = std::mem::take(&mut recorder.lock().unwrap().images);
    assert!(images.len() > 100);
    for (number, image) in images.iter().enumerate() {
        let context = format!("image {number}");
        assert_is_old_or_upgraded(image, &old, &context);
        check_recovery(image, std::slice::from_ref(&sessions), &context);
    }
}

#[test]
fn full_disk_at_any_step_of_an_upgrade_loses_nothing() {
    let sessions = old_sessions();
    let old = old_folder(&sessions);
    for failing_step in 0.. {
        let folder = folder_with(&old);
        let steps = Arc::new(AtomicUsize::new(0));
        let counter = steps.clone();
        let mut storage = observed(folder.path(), move |_| {
            let fails = counter.fetch_add(1, Ordering::Relaxed) == failing_step;
            if fails { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
        });
        drop(storage.sessions());
        storage.close();

        let context = format!("step {failing_step}");
        let image = image_of(folder.path());
        assert_is_old_or_upgraded(&image, &old, &context);
        check_recovery(&image, std::slice::from_ref(&sessions), &context);

        if steps.load(Ordering::Relaxed) <= failing_step {
            assert!(failing_step > 25);
            break;
        }
    }
}

#[test]
fn append_that_a_crash_has_interrupted_is_dropped() {
    let sessions = old_sessions();
    let appended = old_record(3, b"never acknowledged");
    for written in 0..appended.len() {
        for length in [written, appended.len()] {
            let mut tail = appended[..written].to_vec();
            tail.resize(length, 0);
            let mut image = old_folder(&sessions);
            image.get_mut(&id(3).to_string()).unwrap().extend(tail);
            assert!(upgraded(&image) == sessions, "{written} of {length} bytes");
        }
    }
}

#[test]
fn old_file_that_lacks_synced_bytes_stays_damaged() {
    let sessions = old_sessions();
    let name = id(3).to_string();
    for length in (0..old_folder(&sessions)[&name].len()).step_by(97) {
        let mut image = old_folder(&sessions);
        image.get_mut(&name).unwrap().truncate(length);
        let found = upgraded(&image);
        assert!(is_reported_as_damaged(&found[&id(3)]), "{length} bytes");
        assert!(found[&id(2)] == sessions[&id(2)]);
    }
}

#[test]
fn later_folder_that_is_marked_as_layout_12_is_left_alone() {
    let folder = folder_with(&old_folder(&old_sessions()));
    FolderStorage::open(folder.path()).unwrap().close();
    std::fs::write(folder.path().join("format"), "12").unwrap();

    let before = image_of(folder.path());
    assert!(FolderStorage::open(folder.path()).is_err());
    assert!(image_of(folder.path()) == before);
}
