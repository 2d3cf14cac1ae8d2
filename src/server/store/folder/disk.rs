//! The file operations of a folder store. Every change passes through [`Disk`], so that tests can
//! interrupt, delay or fail each step.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use crate::StorageError;

/// Extension of a temporary file that is still being written.
const TEMP_EXTENSION: &str = "new";

/// The folder of a store. Files are addressed by their names.
#[derive(Clone)]
pub(super) struct Disk {
    folder: PathBuf,
    #[cfg(test)]
    pub(super) observer: Option<std::sync::Arc<Observer>>,
}

/// Runs before each step, which fails with its error.
#[cfg(test)]
pub(super) type Observer = dyn Fn(Step) -> io::Result<()> + Send + Sync;

/// An operation that changes the disk.
#[derive(Clone, Copy)]
pub(super) enum Step<'f> {
    Change,
    SyncFile(#[cfg_attr(not(test), expect(dead_code, reason = "only tests observe it"))] &'f File),
    SyncFolder,
}

/// What tells a file from any other, for as long as it is open.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct FileIdentity {
    device: u64,
    inode: u64,
}

impl FileIdentity {
    pub(super) fn of(metadata: &fs::Metadata) -> Self {
        Self { device: metadata.dev(), inode: metadata.ino() }
    }
}

impl Disk {
    pub(super) fn new(folder: PathBuf) -> Self {
        Self {
            folder,
            #[cfg(test)]
            observer: None,
        }
    }

    pub(super) fn subfolder(&self, name: &str) -> Self {
        let mut disk = self.clone();
        disk.folder.push(name);
        disk
    }

    /// Durably creates the folder, unless it exists. It will contain user data and secrets, so only its
    /// owner may read it.
    pub(super) fn create_folder(&self) -> io::Result<()> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.folder)?;
        self.sync_parent()
    }

    /// Removes the folder with its files, if it exists.
    pub(super) fn remove_folder(&self) -> io::Result<()> {
        if !self.folder.try_exists()? {
            return Ok(());
        }
        self.step(Step::Change)?;
        fs::remove_dir_all(&self.folder)
    }

    pub(super) fn folder(&self) -> &Path {
        &self.folder
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.folder.join(name)
    }

    /// Returns the names of the files in the folder, in no particular order.
    pub(super) fn names(&self) -> io::Result<Vec<String>> {
        let mut names = vec![];
        for entry in fs::read_dir(&self.folder)? {
            names.extend(entry?.file_name().into_string());
        }
        Ok(names)
    }

    /// Returns the free space in bytes, which is unlimited if the file system does not state its size.
    pub(super) fn available_bytes(&self) -> io::Result<u64> {
        let statistics = rustix::fs::statvfs(&self.folder)?;
        if statistics.f_blocks == 0 {
            return Ok(u64::MAX);
        }
        Ok(statistics.f_bavail.saturating_mul(statistics.f_frsize))
    }

    /// Returns the length of the file `name`, if that is still the one with this `identity`.
    pub(super) fn length_if_same(&self, name: &str, identity: FileIdentity) -> Option<u64> {
        let path = self.path(name);

        // Once the times of a file were read, Linux gives its next write a new one. Each commit would then
        // have to write the journal's inode too.
        #[cfg(target_os = "linux")]
        {
            use rustix::fs::{AtFlags, CWD, StatxFlags, makedev, statx};

            let wanted = StatxFlags::INO | StatxFlags::SIZE;
            if let Ok(found) = statx(CWD, &path, AtFlags::empty(), wanted) {
                let device = makedev(found.stx_dev_major, found.stx_dev_minor);
                let is_same = FileIdentity { device, inode: found.stx_ino } == identity;
                return is_same.then_some(found.stx_size);
            }
        }

        let metadata = fs::metadata(path).ok()?;
        (FileIdentity::of(&metadata) == identity).then_some(metadata.len())
    }

    /// Opens a file for reading and writing. Returns `None` if it does not exist.
    pub(super) fn open(&self, name: &str) -> io::Result<Option<File>> {
        match OpenOptions::new().read(true).write(true).open(self.path(name)) {
            Ok(file) => Ok(Some(file)),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Opens a file for reading and writing, and creates it if it does not exist.
    pub(super) fn open_or_create(&self, name: &str) -> io::Result<File> {
        self.step(Step::Change)?;
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).mode(0o600).open(self.path(name))
    }

    pub(super) fn write(&self, file: &File, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.step(Step::Change)?;
        file.write_all_at(bytes, offset)
    }

    pub(super) fn truncate(&self, file: &File, length: u64) -> io::Result<()> {
        self.step(Step::Change)?;
        file.set_len(length)
    }

    /// Removes a file if it exists.
    pub(super) fn remove(&self, name: &str) -> io::Result<()> {
        self.step(Step::Change)?;
        match fs::remove_file(self.path(name)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    pub(super) fn sync(&self, file: &File) -> io::Result<()> {
        self.step(Step::SyncFile(file))?;
        file.sync_data()
    }

    /// Makes the creation, renaming and removal of files durable.
    pub(super) fn sync_folder(&self) -> io::Result<()> {
        self.step(Step::SyncFolder)?;
        File::open(&self.folder)?.sync_all()
    }

    /// Makes the creation of the folder durable. A parent that cannot be listed cannot be synced either,
    /// which is left to the administrator who has created the folder in it.
    pub(super) fn sync_parent(&self) -> io::Result<()> {
        match File::open(self.path("..")) {
            Ok(parent) => parent.sync_all(),
            Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Writes and syncs the next contents of the file `name`, for [`Self::install`].
    pub(super) fn stage(&self, name: &str, contents: &[u8]) -> io::Result<()> {
        let staged_name = staged_name(name);
        let file = self.open_or_create(&staged_name)?;
        let written = self
            .write(&file, 0, contents)
            .and_then(|()| self.truncate(&file, contents.len() as u64))
            .and_then(|()| self.sync(&file));

        // A partial file would only take space.
        written.inspect_err(|_| drop(self.remove(&staged_name)))
    }

    /// Replaces the file `name` atomically by its staged contents.
    pub(super) fn install(&self, name: &str) -> io::Result<()> {
        self.step(Step::Change)?;
        fs::rename(self.path(&staged_name(name)), self.path(name))
    }

    /// Replaces the contents of a file atomically and durably.
    pub(super) fn replace(&self, name: &str, contents: &[u8]) -> io::Result<()> {
        self.stage(name, contents)?;
        self.install(name)?;
        self.sync_folder()
    }

    #[cfg(test)]
    fn step(&self, step: Step) -> io::Result<()> {
        self.observer.as_ref().map_or(Ok(()), |observer| observer(step))
    }

    #[cfg(not(test))]
    fn step(&self, _: Step) -> io::Result<()> {
        Ok(())
    }
}

/// Converts the error of a file operation. Every kind of missing room is [`StorageError::Full`].
pub(super) fn storage_error(error: io::Error) -> StorageError {
    if is_full(&error) { StorageError::Full } else { StorageError::new(error) }
}

pub(super) fn is_full(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded | ErrorKind::FileTooLarge
    )
}

fn staged_name(name: &str) -> String {
    format!("{name}.{TEMP_EXTENSION}")
}

/// Returns the name of the file for which `name` holds staged contents, if it does.
pub(super) fn staged_for(name: &str) -> Option<&str> {
    name.strip_suffix(TEMP_EXTENSION)?.strip_suffix('.')
}

/// Fills `bytes` from `offset` on. Bytes beyond the end of the file keep their values.
pub(super) fn read_available(file: &File, offset: u64, bytes: &mut [u8]) -> io::Result<()> {
    match file.read_exact_at(bytes, offset) {
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => Ok(()),
        read => read,
    }
}
