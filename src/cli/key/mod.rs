//! `weir key`: generates an API key and its entry for the access file.

mod insertion;

use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, chown};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use clap::Args;
use insertion::insert_entry;
use rand::RngExt;
use weir_formats::text;
use weir_policy::access::Permission;
use weir_policy::ids::{NodeId, SessionName};
use weir_protocol::access_file::{
    AccessFileError, AccessSettings, KEY_PREFIX, KeyHash, parse_request_limit, parse_stream_limit,
};
use weir_runtime::entropy::Entropy;

use crate::cli::{OutputFormat, fail};

const EXAMPLES: &str = "\
The key is printed to standard output. Its entry for access.yaml is added to the file given by --add, or else printed to standard error.

Examples:
  weir key --name operator --permissions solve,change --add access.yaml
  weir key --name meter-7 --tenant grid --permissions report --sessions loads
  weir key --name batch-job --permissions solve --requests 100000/1h --streams 50
  weir serve --bind 0.0.0.0:3000 --access access.yaml --tls-cert cert.pem --tls-key key.pem";

/// Generate an API key
///
/// The key is shown only once. The server stores only its hash, from which the key cannot be
/// recovered.
#[derive(Debug, Args)]
#[command(after_long_help = EXAMPLES)]
pub(crate) struct KeyArguments {
    /// Name of the key's user. Keys with the same name share their rate limits
    #[arg(long, value_parser = parse_name)]
    name: String,
    /// Tenant that the key belongs to. Sessions are visible only within their tenant
    #[arg(long, default_value = "default", value_parser = parse_name)]
    tenant: String,
    /// Permissions to grant: read, report, change, solve, metrics or admin. Repeat the flag or
    /// separate values with commas
    #[arg(long, value_name = "PERMISSION", value_delimiter = ',', required = true, value_parser = parse_permission)]
    permissions: Vec<Permission>,
    /// Limit the key to the sessions with these names. Repeat the flag or separate values with commas
    /// [default: all sessions of the tenant]
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = parse_session)]
    sessions: Vec<SessionName>,
    /// Request rate limit of the key, such as 100000/1h, or `off` [default: the server's limit per
    /// user]
    #[arg(long, value_name = "COUNT/WINDOW", value_parser = |text: &str| parse_limit(text, parse_request_limit))]
    requests: Option<String>,
    /// Maximum number of concurrent streams of the key, or `off` [default: the server's limit per
    /// user]
    #[arg(long, value_name = "COUNT", value_parser = |text: &str| parse_limit(text, parse_stream_limit))]
    streams: Option<String>,
    /// Access file to add the key to; created if it does not exist
    #[arg(long, value_name = "FILE")]
    add: Option<PathBuf>,
}

fn parse_permission(name: &str) -> Result<Permission, String> {
    let names = Permission::ALL.map(Permission::as_str).join(", ");
    Permission::from_name(name).ok_or_else(|| format!("expected one of {names}"))
}

fn parse_session(name: &str) -> Result<SessionName, String> {
    SessionName::new(name).ok_or_else(|| format!("expected {}", SessionName::EXPECTED))
}

/// Validates a limit with `parse`, and returns it without whitespace, as it is written to YAML.
fn parse_limit<T>(
    text: &str,
    parse: fn(&str) -> Result<T, &'static str>,
) -> Result<String, String> {
    let text: String = text.split_whitespace().collect();
    parse(&text).map_err(|expected| format!("expected {expected}"))?;
    Ok(text)
}

/// Parses a user or tenant name, allowing only characters that need no escaping in YAML.
fn parse_name(name: &str) -> Result<String, String> {
    let is_plain = |c: char| c.is_alphanumeric() || "-_.@".contains(c);
    if name.starts_with(char::is_alphabetic) && name.chars().all(is_plain) {
        Ok(name.to_owned())
    } else {
        Err("expected a letter followed by letters, digits, `-`, `_`, `.` or `@`".to_owned())
    }
}

/// An error while adding a key to an access file.
#[derive(Debug, thiserror::Error)]
enum AddKeyError {
    #[error("{0} (the file must be readable text in an existing, writable directory)")]
    File(#[from] io::Error),
    #[error("the file would be invalid with the new entry: {0}")]
    Content(#[from] AccessFileError),
    #[error("invalid YAML: {0}")]
    Syntax(#[from] serde_saphyr::granit_parser::ScanError),
    #[error("the new entry would replace others, which come from an alias or a merge key")]
    Indirect,
}

/// Generates and prints an API key. Exits with code 2 if its entry is invalid, or cannot be added to the
/// access file.
pub(crate) fn run(arguments: &KeyArguments) -> ExitCode {
    let KeyArguments { name, tenant, permissions, sessions, requests, streams, add } = arguments;
    let key = generate_key();
    let permissions =
        permissions.iter().map(|permission| permission.as_str()).collect::<Vec<_>>().join(", ");
    let limits = sessions_field(sessions) + &limits_field(requests.as_deref(), streams.as_deref());
    let line = entry(&key, name, tenant, &permissions, &limits);
    if let Err(error) = AccessSettings::from_yaml(&format!("keys: [{line}]")) {
        return fail(OutputFormat::Text, &format!("invalid key: {error}"));
    }

    match add {
        Some(file) => {
            if let Err(error) = add_line(file, &line) {
                let message = format!(
                    "cannot add the key to {}: {error}; fix the file, or omit --add and add the \
                     entry by hand",
                    file.display()
                );
                return fail(OutputFormat::Text, &message);
            }
            errln!(
                "Added the key to {}. Save it now, because it is shown only once:",
                file.display()
            );
        }
        None => errln!(
            "Add this entry to access.yaml, under `keys:`\n  - {line}\nSave the key now, because it \
             is shown only once:"
        ),
    }

    outln!("{key}");
    ExitCode::SUCCESS
}

/// Returns the `sessions` field of a key's entry with its leading comma, or an empty string.
fn sessions_field(sessions: &[SessionName]) -> String {
    let quoted = Vec::from_iter(sessions.iter().map(|name| format!("\"{name}\"")));
    if quoted.is_empty() { String::new() } else { format!(", sessions: [{}]", quoted.join(", ")) }
}

/// Returns the `limits` field of a key's entry with its leading comma, or an empty string.
fn limits_field(requests: Option<&str>, streams: Option<&str>) -> String {
    let mut limits = Vec::new();
    if let Some(requests) = requests {
        limits.push(format!("requests: {requests}"));
    }
    if let Some(streams) = streams {
        limits.push(format!("streams: {streams}"));
    }

    if limits.is_empty() { String::new() } else { format!(", limits: {{{}}}", limits.join(", ")) }
}

/// Returns a new API key, with 256 random bits.
pub(crate) fn generate_key() -> String {
    let random: [u8; 32] = Entropy::system(NodeId::default()).stream("key").random();
    format!("{KEY_PREFIX}{}", BASE64_URL_SAFE_NO_PAD.encode(random))
}

/// Adds a key of the default tenant to an access file.
///
/// # Errors
/// Returns a message if the file is invalid or cannot be written.
pub(crate) fn add_key(file: &Path, key: &str, name: &str, permissions: &str) -> Result<(), String> {
    let added = add_line(file, &entry(key, name, "default", permissions, ""));
    added.map_err(|error| format!("{}: {error}", file.display()))
}

/// Returns the entry for `key` in an access file.
fn entry(key: &str, name: &str, tenant: &str, permissions: &str, limits: &str) -> String {
    let hash = KeyHash::from_key(key);
    format!(
        "{{name: \"{name}\", tenant: \"{tenant}\", permissions: [{permissions}], hash: \"{hash}\"{limits}}}"
    )
}

/// Atomically adds `line` to the `keys:` list of an access file, which is saved as UTF-8.
fn add_line(file: &Path, line: &str) -> Result<(), AddKeyError> {
    // Resolve symbolic links, so that the rename replaces the target and not the link.
    let file = &fs::canonicalize(file).unwrap_or_else(|_| file.to_owned());
    let dir = file.parent().filter(|dir| !dir.as_os_str().is_empty());
    // Lock the directory so that concurrent runs do not overwrite each other's keys.
    let dir = fs::File::open(dir.unwrap_or(Path::new(".")))?;
    dir.lock()?;

    let before = match text::read_file(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
        read => read?,
    };
    // YAML also ends a line with a lone carriage return.
    let before = if before.contains('\n') { before } else { before.replace('\r', "\n") };
    let text = insert_entry(&before, line)?;
    let key_count = AccessSettings::from_yaml(&text)?.keys.len();
    if AccessSettings::from_yaml(&before).is_ok_and(|before| before.keys.len() + 1 != key_count) {
        return Err(AddKeyError::Indirect);
    }

    let temp_path = file.with_extension("new");
    let mut temp_file = fs::OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(&temp_path)?;
    temp_file.write_all(text.as_bytes())?;
    temp_file.sync_data()?;
    if let Ok(metadata) = fs::metadata(file) {
        fs::set_permissions(&temp_path, metadata.permissions())?;
        // Best effort: only root can preserve the owner of another user's file.
        let _ = chown(&temp_path, Some(metadata.uid()), Some(metadata.gid()));
    }

    Ok(fs::rename(&temp_path, file)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(name: &str) -> String {
        format!("{{name: {name}, permissions: [read], hash: \"{}\"}}", KeyHash::from_key(name))
    }

    #[test]
    fn key_is_added_to_any_valid_file_without_changing_the_rest() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("access.yaml");
        let hash = KeyHash::from_key("a");
        for form in [
            "",
            "# Süd",
            "---\n",
            "limits: {}",
            "limits:\n  user:\n    streams: 3\n...\n",
            "keys:",
            "keys: # Süd\nlimits: {}\n",
            "keys: []",
            "keys: [ # none\n  ]\n",
            "keys: [@] # one\n",
            "keys: [\n  @, # one\n  ]\n",
            "keys:  # Süd\r\n  - @ # one\r\n\r\n# end\r\n",
            "limits:\n  user: {streams: 3}\n\n# Ours\nkeys:\n# meters\n- @\n",
            "keys:\n- @\n\nlimits: {}\n",
            "---\n  'keys' :\n      - @\n  limits: {}\n...\n",
            "keys:\n-\n  name: a\n  permissions:\n  - read\n  hash: 'HASH' # one\nquotas:\n",
            "{}",
            "{keys: }",
            "{\"limits\": {}, \"keys\": [@]}",
        ] {
            let before = form.replace('@', &line("a")).replace("HASH", &hash.to_string());
            let utf16 = format!("\u{feff}{before}");
            let utf16 = Vec::from_iter(utf16.encode_utf16().flat_map(u16::to_le_bytes));
            for bytes in [before.as_bytes(), &utf16] {
                fs::write(&file, bytes).unwrap();
                for name in ["b", "c"] {
                    add_line(&file, &line(name))
                        .unwrap_or_else(|error| panic!("{form:?}: {error}"));
                }

                let after = fs::read_to_string(&file).unwrap();
                let keys = AccessSettings::from_yaml(&after).unwrap().keys;
                assert_eq!(keys.len(), 2 + usize::from(form != before), "{after}");
                let mut remaining = after.chars();
                assert!(before.chars().all(|old| remaining.any(|new| new == old)), "{after}");
            }
        }
    }

    #[test]
    fn null_is_replaced_by_a_list() {
        let text = insert_entry("keys: ~ # none\n", "{}").unwrap();
        assert_eq!(text, "keys:  # none\n  - {}\n");
    }

    #[test]
    fn failed_add_leaves_the_file_unchanged() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("access.yaml");
        add_line(&file, &line("a")).unwrap();
        let before = fs::read_to_string(&file).unwrap();
        assert!(matches!(add_line(&file, &line("a")), Err(AddKeyError::Content(_))));
        assert_eq!(fs::read_to_string(&file).unwrap(), before);
        fs::write(&file, "keys: [").unwrap();
        assert!(matches!(add_line(&file, &line("a")), Err(AddKeyError::Syntax(_))));
        assert_eq!(fs::read_to_string(&file).unwrap(), "keys: [");
    }
}
