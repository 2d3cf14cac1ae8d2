//! `weir keygen`, and functions that read and write signing keys and validator lists.

use std::fmt::Display;
use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;
use rand::RngExt;
use weir_policy::ids::NodeId;
use weir_protocol::values::keys::{Hex, SigningKey};
use weir_protocol::verification::validators::{ValidatorInfo, ValidatorSet};
use weir_runtime::entropy::Entropy;

use super::{OutputFormat, fail};

/// Generate a signing key for a validator or an agent
///
/// Writes the secret key to a file that only you can read, and prints the public key. If the file
/// exists, it is left unchanged and its public key is printed. To generate an API key for a client,
/// use `weir key`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  weir keygen node-1.key --add validators.json")]
pub(crate) struct KeygenArguments {
    /// File for the secret signing key; created if it does not exist
    #[arg(value_name = "FILE")]
    key: PathBuf,
    /// Validator list to add the public key to; the validator is named after the key file, without
    /// its extension. Not for agent rosters
    #[arg(long, value_name = "FILE")]
    add: Option<PathBuf>,
}

/// Runs `weir keygen`. Exits with code 2 if a file cannot be read or written.
pub(crate) fn run(KeygenArguments { key, add }: &KeygenArguments) -> ExitCode {
    let result = load_or_create_validator(key).and_then(|validator| {
        if let Some(list) = add {
            // Exclude concurrent runs. The list is replaced by a rename, so the lock is on its
            // directory.
            let dir = File::open(list.with_file_name(".")).map_err(io_error_at(list))?;
            dir.lock().map_err(with_path(list))?;
            let mut all =
                if list.exists() { read_validators(list)?.all().to_vec() } else { vec![] };
            if !all.contains(&validator) {
                if all.iter().any(|other| other.name == validator.name) {
                    return Err(with_path(list)(format!(
                        "a different key is already named `{}`; rename the new key file",
                        validator.name
                    )));
                }
                all.push(validator.clone());
                write_validators(list, all)?;
            }
        }
        outln!("{}", Hex::from(validator.public_key));
        Ok(())
    });
    result.map_or_else(|error| fail(OutputFormat::Text, &error), |()| ExitCode::SUCCESS)
}

/// Returns the validator whose signing key is in `path`, generating the key if the file does not
/// exist. The validator's name is the file stem.
pub(crate) fn load_or_create_validator(path: &Path) -> Result<ValidatorInfo, String> {
    match File::options().write(true).create_new(true).mode(0o600).open(path) {
        Ok(mut file) => {
            let secret: [u8; 32] = Entropy::system(NodeId(0)).stream("signing key").random();
            let text = format!("{}\n", Hex(secret));
            file.write_all(text.as_bytes())
                .and_then(|()| file.sync_all())
                .map_err(with_path(path))?;
        }
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
        Err(error) => return Err(with_path(path)(error)),
    }
    let name = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
    Ok(ValidatorInfo { name, public_key: read_key(path)?.verifying_key() })
}

/// Reads a signing key stored in hexadecimal.
pub(crate) fn read_key(path: &Path) -> Result<SigningKey, String> {
    let secret = weir_formats::text::read_file(path).map_err(io_error_at(path))?.trim().parse();
    let Hex(secret) = secret.map_err(|error| {
        with_path(path)(format!("{error}; generate a signing key with `weir keygen`"))
    })?;
    Ok(SigningKey::from_secret(secret))
}

pub(crate) fn read_validators(path: &Path) -> Result<ValidatorSet, String> {
    let text = weir_formats::text::read_file(path).map_err(io_error_at(path))?;
    ValidatorSet::from_json(text.as_bytes()).map_err(with_path(path))
}

/// Atomically replaces the file that lists the validators' names and public keys.
pub(crate) fn write_validators(path: &Path, validators: Vec<ValidatorInfo>) -> Result<(), String> {
    let validators = ValidatorSet::new(validators).map_err(with_path(path))?;
    let text = serde_json::to_string_pretty(&validators).map_err(with_path(path))? + "\n";
    let temp_path = path.with_added_extension("new");
    fs::write(&temp_path, text)
        .and_then(|()| fs::rename(temp_path, path))
        .map_err(io_error_at(path))
}

/// Returns a function that describes an I/O error on `path`, with advice.
pub(crate) fn io_error_at(path: &Path) -> impl Fn(std::io::Error) -> String {
    move |error| format!("{}: {error}; check the path and its permissions", path.display())
}

/// Returns a function that prefixes an error with `path`.
pub(crate) fn with_path<E: Display>(path: &Path) -> impl Fn(E) -> String {
    move |error| format!("{}: {error}", path.display())
}
