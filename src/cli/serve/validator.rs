//! The validators that a server knows, and its own key, as its flags say.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;

use crate::cli::bytes::parse_bytes;
use crate::cli::keygen::{read_key, read_validators, with_path};
use crate::protocol::keys::Hex;
use crate::protocol::validators::ValidatorSet;
use crate::runtime::keyring::{Keyring, Signer};
use crate::runtime::ledger::Ledger;

#[derive(Debug, Args)]
#[command(next_help_heading = "Certificates")]
pub struct ValidatorArguments {
    /// The list of validators, the same on all servers that share the Redis. They certify the sessions that are opened with
    /// swarm_enabled
    #[arg(long, value_name = "FILE", env = "WEIR_VALIDATORS")]
    validators: Option<PathBuf>,
    /// Be one of the validators, with this secret key of `weir keygen`
    #[arg(long = "key", value_name = "FILE", env = "WEIR_VALIDATOR_KEY", requires = "validators")]
    validator_key: Option<PathBuf>,
    /// Where this validator writes down what it signs. The file has to last as long as the key [default: the file of the
    /// key, with .ledger behind its name]
    #[arg(long, value_name = "FILE", env = "WEIR_LEDGER", requires = "validator_key")]
    ledger: Option<PathBuf>,
    /// Memory for this validator's copies of systems, beside --max-memory
    #[arg(long, value_name = "SIZE", default_value = "2GiB", value_parser = parse_bytes, env = "WEIR_MAX_REPLICA_MEMORY")]
    pub max_replica_memory: u64,
}

impl ValidatorArguments {
    /// None without a list.
    ///
    /// # Errors
    /// What is wrong with one of the files.
    pub fn keyring(&self) -> Result<Option<Arc<Keyring>>, String> {
        let Some(list) = &self.validators else { return Ok(None) };
        let validators = read_validators(list)?;
        let signer =
            self.validator_key.as_ref().map(|key| self.signer(key, &validators)).transpose()?;
        Ok(Some(Arc::new(Keyring { validators, signer })))
    }

    fn signer(&self, path: &Path, validators: &ValidatorSet) -> Result<Arc<Signer>, String> {
        let key = read_key(path)?;
        let listed = validators.all().iter().find(|it| it.public_key == key.verifying_key()).ok_or_else(|| {
            with_path(path)(format!(
                "its public key {} is not in the list of validators; add it with `weir keygen --add`, or leave --key out",
                Hex::from(key.verifying_key())
            ))
        })?;
        let path = self.ledger.clone().unwrap_or_else(|| path.with_added_extension("ledger"));
        let ledger = Ledger::open(&path).map_err(|error| {
            with_path(&path)(format!("{error}; each validator needs its own key, and its own --ledger that it can write to"))
        })?;
        Ok(Arc::new(Signer::new(listed.name.clone(), key, ledger)))
    }
}
