//! Who may use the server, as its flags say.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use clap::Args;
use rand::RngExt;

use crate::http::access::{Authenticator, KeySource, TrustedProxy};
use crate::ids::NodeId;
use crate::runtime::clock::Clock;
use crate::runtime::entropy::Entropy;
use crate::runtime::storage::Storage;

#[derive(Debug, Args)]
#[command(next_help_heading = "Who may use the server")]
pub struct AccessArguments {
    /// Take the keys and tokens that this file names; `weir key` adds to it. It is read again when it changes. With
    /// WEIR_KEY in the environment, that key may do everything
    #[arg(long, value_name = "FILE.yaml", env = "WEIR_ACCESS")]
    access: Option<PathBuf>,
    /// Let everybody who reaches the server do everything, also beyond this machine
    #[arg(long, env = "WEIR_NO_AUTH", conflicts_with = "access")]
    no_auth: bool,
    /// A proxy, or a network of them, whose X-Forwarded-For is believed. May be given several times, or with commas
    #[arg(long, value_name = "ADDRESS[/BITS]", env = "WEIR_TRUSTED_PROXY", value_delimiter = ',')]
    pub trusted_proxy: Vec<TrustedProxy>,
}

/// Shorter ones could be guessed.
const MIN_KEY_BYTES: usize = 20;

impl AccessArguments {
    /// Who lets callers in, where not everybody may do everything. `storage` is shared by all servers that know each
    /// other's links.
    pub fn authenticator(
        &self,
        bound: SocketAddr,
        storage: Option<&mut (dyn Storage + 'static)>,
    ) -> Result<Option<Arc<Authenticator>>, ExitCode> {
        let key = std::env::var("WEIR_KEY").ok().filter(|key| !key.is_empty());
        if self.no_auth {
            if key.is_some() {
                errln!(
                    "weir: warning: with --no-auth everybody may do everything, also without WEIR_KEY"
                );
            }
            return Ok(None);
        }
        if key.as_ref().is_some_and(|key| key.len() < MIN_KEY_BYTES) {
            errln!(
                "weir: WEIR_KEY has fewer than {MIN_KEY_BYTES} characters, which can be guessed"
            );
            errln!("      `weir key --name me --permissions admin` makes a good one");
            return Err(ExitCode::from(2));
        }
        let source = KeySource { file: self.access.clone(), key };
        if source.file.is_none() && source.key.is_none() {
            if bound.ip().is_loopback() {
                return Ok(None);
            }
            errln!(
                "weir: {bound} can be reached from outside this machine, and nobody is named who may use it"
            );
            errln!("      make a key, and start with the file that it is in:");
            errln!("        weir key --name me --permissions admin --add access.yaml");
            errln!("        weir serve --bind {bound} --access access.yaml");
            errln!("      or let everybody in with --no-auth");
            return Err(ExitCode::from(2));
        }
        let candidate = Entropy::system(NodeId::default()).stream("links").random();
        let secret = storage.map_or(Ok(candidate), |storage| storage.get_or_init_secret(candidate));
        let secret = secret.map_err(|error| {
            errln!("weir: the store has no place for a secret: {error}");
            ExitCode::from(2)
        })?;
        let authenticator = Authenticator::new(source, secret, Clock::system());
        authenticator.map(|it| Some(Arc::new(it))).map_err(|error| {
            let file = self.access.as_deref().unwrap_or(Path::new("WEIR_KEY")).display();
            errln!("weir: {file} does not say who may use the server: {error}");
            errln!(
                "      `weir key --name me --permissions admin --add access.yaml` makes such a file"
            );
            ExitCode::from(2)
        })
    }
}
