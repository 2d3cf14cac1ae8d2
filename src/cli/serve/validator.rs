//! The certificate flags of `weir serve`: the validator list and this node's signing key.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use weir_protocol::values::byte_size::parse_bytes;
use weir_protocol::values::keys::Hex;
use weir_protocol::verification::validators::ValidatorSet;
use weir_runtime::keyring::{Keyring, Signer};
use weir_runtime::ledger::Ledger;

use crate::cli::keygen::{read_key, read_validators, with_path};

/// How often, and after which pause, a locked ledger is opened again.
const LOCK_RETRIES: usize = 30;
const LOCK_PAUSE: Duration = Duration::from_millis(100);

#[derive(Debug, Args)]
#[command(next_help_heading = "Certificates")]
pub(crate) struct ValidatorArguments {
    /// Validator list, which must be identical on all nodes. The validators certify sessions opened
    /// with swarm_enabled
    #[arg(long, value_name = "FILE", env = "WEIR_VALIDATORS")]
    validators: Option<PathBuf>,
    /// Signing key from `weir keygen`; makes this node a validator
    #[arg(long = "key", value_name = "FILE", env = "WEIR_VALIDATOR_KEY", requires = "validators")]
    validator_key: Option<PathBuf>,
    /// Ledger file in which this validator records what it signs. Keep it for as long as the key is
    /// in use [default: the key's path with the suffix .ledger]
    #[arg(long, value_name = "FILE", env = "WEIR_LEDGER", requires = "validator_key")]
    ledger: Option<PathBuf>,
    /// Memory limit for this validator's replicas of the systems it certifies, in addition to
    /// --max-memory [default: about 1/8 of --memory-limit, or 3/8 with --max-sessions 0]
    #[arg(long, value_name = "SIZE", value_parser = parse_bytes, env = "WEIR_MAX_REPLICA_MEMORY")]
    pub max_replica_memory: Option<u64>,
}

impl ValidatorArguments {
    pub(crate) fn is_validator(&self) -> bool {
        self.validator_key.is_some()
    }

    /// Loads the validator list and this node's signing key, if any. Returns `None` without
    /// `--validators`.
    ///
    /// # Errors
    /// Returns a message if a file cannot be loaded or the key is not in the list.
    pub(crate) fn keyring(&self) -> Result<Option<Arc<Keyring>>, String> {
        let Some(list) = &self.validators else { return Ok(None) };
        let validators = read_validators(list)?;
        let signer =
            self.validator_key.as_ref().map(|key| self.signer(key, &validators)).transpose()?;
        Ok(Some(Arc::new(Keyring { validators, signer })))
    }

    fn signer(&self, path: &Path, validators: &ValidatorSet) -> Result<Arc<Signer>, String> {
        let key = read_key(path)?;
        let listed =
            validators.all().iter().find(|validator| validator.public_key == key.verifying_key());
        let listed = listed.ok_or_else(|| {
            with_path(path)(format!(
                "public key {} is not in the validator list; add it with `weir keygen --add`, or \
                 omit --key",
                Hex::from(key.verifying_key())
            ))
        })?;
        let path = self.ledger.clone().unwrap_or_else(|| path.with_added_extension("ledger"));
        #[expect(clippy::disallowed_methods, reason = "the node has not started yet")]
        let pause = || std::thread::sleep(LOCK_PAUSE);
        let ledger = open_ledger(&path, pause).map_err(|error| {
            with_path(&path)(format!(
                "{error}; each validator needs its own --key and its own writable --ledger"
            ))
        })?;
        Ok(Arc::new(Signer::new(listed.name.clone(), key, ledger)))
    }
}

/// Opens a ledger, and waits for a predecessor that still has it locked. The nodes of a `weir cluster` that
/// was killed take a moment to notice that, and to exit.
fn open_ledger(path: &Path, mut pause: impl FnMut()) -> io::Result<Ledger> {
    for _ in 0..LOCK_RETRIES {
        match Ledger::open(path) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => pause(),
            result => return result,
        }
    }
    Ledger::open(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn locked_ledger_opens_only_once_its_holder_has_exited() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let holder = std::fs::File::open(file.path()).unwrap();
        holder.lock().unwrap();

        assert!(open_ledger(file.path(), || {}).is_err());
        assert!(open_ledger(file.path(), || holder.unlock().unwrap()).is_ok());
    }
}
