//! `weir backup`.
//!
//! A session that cannot be exported is missing from the backup, unless it has ended in the
//! meantime. If another session has its name by then, that one is exported in the next round.
//!
//! The feeds are exported before the sessions, so each follower has all updates of its exported feeds.
//! In the other order, a restored feed could call a retry a duplicate that its follower has never got.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, BufReader, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::process::ExitCode;

use bytes::Bytes;
use weir_node::OnDamage;
use weir_policy::ids::SessionId;
use weir_protocol::problem::ProblemKind;
use weir_protocol::storage::backup::{
    BackupError, BackupHeader, BackupManifest, BackupReader, BackupWriter, ItemKind, ManifestEntry,
    ManifestFeed, decode_feed, decode_roster, decode_session, from_export,
};
use weir_protocol::values::printable::printable;
use weir_runtime::clock::Clock;

use super::Error;
use super::item::{name_of_feed, name_of_session};
use super::server::Server;
use crate::cli::api_client::ApiError;

const MAX_ROUNDS: usize = 10;

/// A backup in progress.
struct Backup<W> {
    on_damage: OnDamage,
    writer: BackupWriter<W>,
    attempted: BTreeSet<SessionId>,
    /// The name of each session that has been written.
    names: BTreeSet<String>,
    failures: Vec<(ManifestEntry, Error)>,
    feed_count: usize,
    /// Describes the feeds and keys that are missing.
    omissions: Vec<String>,
}

pub(crate) async fn to_stdout(server: &Server, on_damage: OnDamage) -> Result<ExitCode, Error> {
    let manifest = complete_manifest(server).await?;
    let backup = Backup::write(server, &manifest, io::stdout(), on_damage).await?;
    if !backup.is_complete() {
        backup.report_failures();
        errln!("error: the backup is incomplete, and cannot be restored");
        return Ok(ExitCode::FAILURE);
    }
    let summary = backup.summary(&manifest);
    backup.writer.finish()?;
    errln!("{summary}");
    Ok(ExitCode::SUCCESS)
}

pub(crate) async fn to_file(
    server: &Server,
    path: &Path,
    on_damage: OnDamage,
) -> Result<ExitCode, Error> {
    if path.exists() && !path.is_file() {
        return Err(io::Error::other("not a regular file (use - for a pipe)").into());
    }
    let manifest = complete_manifest(server).await?;
    if manifest.sessions.is_empty() && would_be_emptied(path, &manifest).unwrap_or(false) {
        return Err(Error::WouldBeEmptied);
    }

    let partial = path.with_added_extension("partial");
    let file = create_locked(&partial)?;
    let backup = Backup::write(server, &manifest, &file, on_damage).await?;
    let is_complete = backup.is_complete();
    let summary = backup.summary(&manifest);
    backup.report_failures();
    backup.writer.finish()?;
    file.sync_all()?;
    if !is_complete {
        errln!("error: the backup is incomplete; {} has everything else", partial.display());
        return Ok(ExitCode::FAILURE);
    }

    fs::rename(partial, path)?;
    // The rename is durable only once the directory is.
    File::open(path.with_file_name("."))?.sync_all()?;
    errln!("{summary}");
    Ok(ExitCode::SUCCESS)
}

/// Returns the server's manifest, unless that would lack the feeds and keys.
async fn complete_manifest(server: &Server) -> Result<BackupManifest, Error> {
    let manifest = server.manifest().await?;
    if manifest.format_version < ItemKind::Feed.version() {
        return Err(Error::EarlierServer);
    }
    Ok(manifest)
}

/// Returns whether the backup at `path` has a session, or has anything while `manifest` has nothing.
/// `manifest` has no sessions.
fn would_be_emptied(path: &Path, manifest: &BackupManifest) -> Result<bool, BackupError> {
    let mut reader = BackupReader::new(BufReader::new(File::open(path)?))?;
    while let Some(line) = reader.next_item()? {
        if !has_feeds_or_keys(manifest) || reader.header.kind_of(&line)? == ItemKind::Session {
            return Ok(true);
        }
    }
    Ok(false)
}

fn has_feeds_or_keys(manifest: &BackupManifest) -> bool {
    !manifest.feeds.is_empty() || !manifest.agent_keys.is_empty()
}

/// Creates a file that only its owner can read, and locks it.
///
/// The file of an interrupted backup is removed, not reused: other accounts may be allowed to read
/// it, or have it open already.
fn create_locked(path: &Path) -> io::Result<File> {
    match File::options().write(true).open(path) {
        Ok(earlier) => {
            lock(&earlier, path)?;
            fs::remove_file(path)?;
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(error),
    }

    let file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
    lock(&file, path)?;
    Ok(file)
}

/// Locks `file`, and checks that no other backup has replaced it at `path` since it was opened.
fn lock(file: &File, path: &Path) -> io::Result<()> {
    if file.try_lock().is_ok() && file.metadata()?.ino() == fs::metadata(path)?.ino() {
        Ok(())
    } else {
        Err(io::Error::other("another backup is writing this file"))
    }
}

impl<W: Write> Backup<W> {
    /// Writes all that `manifest` lists, but not the checksum.
    async fn write(
        server: &Server,
        manifest: &BackupManifest,
        output: W,
        on_damage: OnDamage,
    ) -> Result<Self, Error> {
        let kind = if has_feeds_or_keys(manifest) { ItemKind::Feed } else { ItemKind::Session };
        let header = BackupHeader::new(Clock::system().wall()).for_kind(kind);
        let mut backup = Self {
            on_damage,
            writer: BackupWriter::new(output, &header)?,
            attempted: BTreeSet::new(),
            names: BTreeSet::new(),
            failures: vec![],
            feed_count: 0,
            omissions: vec![],
        };

        for description in &manifest.unreadable {
            let description = printable(description).into_owned();
            match on_damage {
                OnDamage::Fail => backup.omissions.push(description),
                OnDamage::Salvage => errln!("warning: the backup omits data: {description}"),
            }
        }
        for roster in &manifest.agent_keys {
            let line = roster.to_line();
            decode_roster(&line)?;
            backup.writer.append(&line)?;
        }
        backup.add_feeds(server, &manifest.feeds).await?;
        backup.add_sessions(server, manifest.sessions.clone()).await?;
        Ok(backup)
    }

    async fn add_feeds(&mut self, server: &Server, feeds: &[ManifestFeed]) -> Result<(), Error> {
        let mut failures = vec![];
        for feed in feeds {
            match download_feed(server, feed, self.on_damage).await {
                Ok(line) => self.writer.append(&line)?,
                Err(error) => failures.push((feed, error)),
            }
        }
        self.feed_count = feeds.len() - failures.len();
        if failures.is_empty() {
            return Ok(());
        }

        // A feed that is no longer listed was deleted or has expired, so it is not missing.
        let remaining = server.manifest().await?.feeds;
        for (feed, error) in failures.into_iter().filter(|(feed, _)| remaining.contains(feed)) {
            self.omissions.push(format!("cannot export {}: {error}", name_of_feed(feed)));
        }
        Ok(())
    }

    /// Writes the `pending` sessions or their successors.
    async fn add_sessions(
        &mut self,
        server: &Server,
        mut pending: Vec<ManifestEntry>,
    ) -> Result<(), Error> {
        let mut listed = vec![];
        for _ in 0..MAX_ROUNDS {
            if pending.is_empty() {
                break;
            }
            for entry in pending {
                self.add(server, entry).await?;
            }
            if self.failures.is_empty() {
                return Ok(());
            }
            listed = server.manifest().await?.sessions;
            pending = listed.iter().filter(|entry| self.is_successor(entry)).cloned().collect();
        }

        // A session that is no longer listed has ended, so it is not missing from the backup.
        let remaining = BTreeSet::from_iter(listed.iter().map(|entry| entry.internal_id));
        self.failures.retain(|(entry, _)| remaining.contains(&entry.internal_id));
        self.failures.extend(pending.into_iter().map(|entry| (entry, Error::AlwaysReplaced)));
        Ok(())
    }

    async fn add(&mut self, server: &Server, entry: ManifestEntry) -> io::Result<()> {
        self.attempted.insert(entry.internal_id);
        match download(server, entry.internal_id, self.on_damage).await {
            Ok((name, _)) if self.names.contains(&name) => {
                self.failures.push((entry, Error::DuplicateName));
            }
            Ok((name, line)) => {
                self.writer.append(&line)?;
                self.names.insert(name);
            }
            Err(error) => self.failures.push((entry, error)),
        }
        Ok(())
    }

    /// Returns whether a new session may have the name of one that could not be exported.
    fn is_successor(&self, entry: &ManifestEntry) -> bool {
        let may_share_name = |(failed, _): &(ManifestEntry, Error)| {
            failed.name.is_none() || entry.name.is_none() || failed.name == entry.name
        };
        !self.attempted.contains(&entry.internal_id)
            && self.failures.iter().any(may_share_name)
            && entry.name.as_ref().is_none_or(|name| !self.names.contains(name))
    }

    fn summary(&self, manifest: &BackupManifest) -> String {
        format!(
            "sessions backed up: {}\nfeeds backed up: {}\ntenants whose agent keys were backed up: {}",
            self.names.len(),
            self.feed_count,
            manifest.agent_keys.len()
        )
    }

    fn is_complete(&self) -> bool {
        self.failures.is_empty() && self.omissions.is_empty()
    }

    fn report_failures(&self) {
        for description in &self.omissions {
            errln!("error: {description}");
        }
        for (ManifestEntry { internal_id, name }, error) in &self.failures {
            let name = name.as_ref().map_or(String::new(), |name| format!(" ({name})"));
            errln!("error: cannot export session {internal_id}{name}: {error}");
        }
    }
}

/// Returns the name and the line of a session, after checking it as `weir restore` will.
async fn download(
    server: &Server,
    session: SessionId,
    on_damage: OnDamage,
) -> Result<(String, Bytes), Error> {
    let export = async |on_damage| server.export(session, on_damage).await;
    let (export, is_salvaged) =
        export_or_salvage(export, ProblemKind::SessionDamaged, on_damage).await?;

    let line = from_export(&export)?;
    let record = decode_session(line)?;
    let name = name_of_session(&record);
    if is_salvaged {
        let version = record.checkpoint.version.0;
        errln!("warning: session {session} ({name}) is damaged; salvaged up to version {version}");
    }
    Ok((name, export.slice_ref(line)))
}

/// Returns the line of a feed, after checking it as `weir restore` will.
async fn download_feed(
    server: &Server,
    feed: &ManifestFeed,
    on_damage: OnDamage,
) -> Result<Bytes, Error> {
    let export = async |on_damage| server.export_feed(feed, on_damage).await;
    let (export, is_salvaged) =
        export_or_salvage(export, ProblemKind::FeedDamaged, on_damage).await?;

    let line = from_export(&export)?;
    let count = decode_feed(line)?.updates.len();
    if is_salvaged {
        errln!("warning: {} is damaged; updates salvaged: {count}", name_of_feed(feed));
    }
    Ok(export.slice_ref(line))
}

/// Returns an export, and whether it had to be salvaged after the problem `damaged`.
async fn export_or_salvage(
    export: impl AsyncFn(OnDamage) -> Result<Bytes, ApiError>,
    damaged: ProblemKind,
    on_damage: OnDamage,
) -> Result<(Bytes, bool), ApiError> {
    match export(OnDamage::Fail).await {
        Err(ApiError::Problem { code, .. })
            if code == damaged.code() && on_damage == OnDamage::Salvage =>
        {
            Ok((export(on_damage).await?, true))
        }
        exported => Ok((exported?, false)),
    }
}
