//! The API keys, token issuers and limits in force, and their reloading from the access file.
//!
//! An edit that makes the file invalid may also have revoked a key or lowered a permission, and an
//! invalid file cannot tell which. All of its credentials are therefore suspended until it is fixed.

use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use weir_policy::tenant_quota::SharedQuotas;
use weir_protocol::access_file::{AccessDefaults, AccessFileError, AccessSettings};
use weir_runtime::clock::Clock;
use weir_runtime::file_version::FileVersion;
use weir_runtime::moment::Moment;

use crate::access::rate_limits::RateLimits;
use crate::access::token_cache::TokenCache;
use crate::access::tokens::{self, JwtValidator};

/// Time for which the previous settings outlive a valid access file. An editor or `cp` leaves the file
/// missing or incomplete for a moment, which must not end any stream.
const REWRITE_GRACE_PERIOD: Duration = Duration::from_secs(2);

/// Where the server gets the credentials that it accepts: an access file, a single API key with all
/// permissions, or both.
#[derive(Clone, Default)]
pub struct KeySource {
    /// Path of the access file (`access.yaml`).
    pub file: Option<PathBuf>,
    /// An API key with all permissions.
    pub key: Option<String>,
    pub defaults: AccessDefaults,
}

/// Why the server's API keys and token issuers cannot be loaded: the access file is unreadable or
/// invalid, or configures no credentials.
#[derive(Debug, thiserror::Error)]
pub enum KeySourceError {
    #[error("cannot read the file: {0}; check that `--access` names a readable, non-empty file")]
    Unreadable(#[from] std::io::Error),
    #[error(transparent)]
    Invalid(#[from] AccessFileError),
    #[error(
        "no credentials are configured; add an API key, a token issuer or an introspection endpoint"
    )]
    NoCredentials,
}

impl KeySource {
    fn read(&self) -> Result<String, std::io::Error> {
        let Some(file) = &self.file else { return Ok(String::new()) };
        // A pipe cannot be reread, and reading it would block all requests.
        if !std::fs::metadata(file)?.is_file() {
            return Err(std::io::Error::other("not a regular file"));
        }
        let text = weir_formats::text::read_file(file)?;
        if text.trim().is_empty() {
            // The file is briefly empty while another one is copied over it.
            Err(std::io::Error::other("the file is empty"))
        } else {
            Ok(text)
        }
    }
}

/// The API keys, token issuers and rate limits parsed from the access file, with the caches of
/// signing keys and verified tokens that are valid only for these settings.
pub(super) struct AccessConfig {
    /// The contents of the file that `settings` were parsed from.
    text: String,
    pub settings: AccessSettings,
    pub issuers: Vec<Arc<JwtValidator>>,
    pub tokens: TokenCache,
    /// Whether the access file is invalid, so that `settings` has none of its credentials.
    pub is_suspended: bool,
}

impl AccessConfig {
    fn parse(text: String, source: &KeySource) -> Result<Self, KeySourceError> {
        let mut settings = AccessSettings::with_defaults(&text, source.defaults)?;
        if let Some(key) = &source.key {
            settings.add_admin_key(key);
        }
        let issuers = JwtValidator::for_entries(&settings.issuers);
        Ok(Self { text, settings, issuers, tokens: TokenCache::new(), is_suspended: false })
    }

    /// Returns a configuration with the same limits, which accepts only the key of `source`.
    fn suspended(&self, source: &KeySource) -> Self {
        let mut settings = self.settings.without_credentials();
        if let Some(key) = &source.key {
            settings.add_admin_key(key);
        }
        // No file matches the empty text, so even the previous contents are parsed again.
        let text = String::new();
        Self { text, settings, issuers: vec![], tokens: TokenCache::new(), is_suspended: true }
    }

    /// Returns the validator for a JWT that claims to come from a trusted issuer.
    pub(super) fn validator_for(&self, token: &str) -> Option<&Arc<JwtValidator>> {
        let url = tokens::unverified_issuer(token)?;
        self.issuers.iter().find(|issuer| issuer.url() == url)
    }

    /// Returns whether `token` would be verified by a request to the introspection endpoint.
    pub(super) fn needs_introspection(&self, token: &str) -> bool {
        self.settings.introspection.is_some() && self.validator_for(token).is_none()
    }
}

/// Holds the [`AccessConfig`] in force, and replaces it when the access file changes.
pub(super) struct ConfigLoader {
    source: KeySource,
    state: RwLock<ReloadState>,
    /// Reset when a reload changes the limits.
    rate_limits: Arc<RateLimits>,
    /// The tenants' quotas of the configuration in force.
    quotas: SharedQuotas,
    clock: Clock,
}

/// The API keys, token issuers and limits currently in force, with the access file's version and
/// the error, if any, from its last reload.
struct ReloadState {
    /// Version of the access file when it was last read, used to detect changes, or `None` to force
    /// a reload.
    version: Option<FileVersion>,
    config: Arc<AccessConfig>,
    /// Why the last reload of the access file failed, if it did. Saved so that the same warning is
    /// not logged repeatedly.
    last_error: Option<String>,
    /// Time of the first failed reload since the file was last valid.
    invalid_since: Option<Moment>,
}

impl ConfigLoader {
    /// Loads the first configuration from `source`.
    ///
    /// # Errors
    /// Fails if the file is unreadable or invalid, or if no credentials are configured.
    pub(super) fn new(
        source: KeySource,
        rate_limits: Arc<RateLimits>,
        clock: Clock,
    ) -> Result<Self, KeySourceError> {
        let config = Arc::new(AccessConfig::parse(source.read()?, &source)?);
        if config.settings.has_no_credentials() {
            return Err(KeySourceError::NoCredentials);
        }

        let quotas = SharedQuotas::default();
        quotas.set(config.settings.quotas.clone());
        let state = RwLock::new(ReloadState {
            version: None,
            config,
            last_error: None,
            invalid_since: None,
        });
        Ok(Self { source, state, rate_limits, quotas, clock })
    }

    pub(super) fn quotas(&self) -> SharedQuotas {
        self.quotas.clone()
    }

    /// Reloads the access file if it has changed, and returns the configuration in force. If the
    /// reload fails, that is the previous one for [`REWRITE_GRACE_PERIOD`], and then a suspended one.
    pub(super) fn reload_if_changed(&self) -> Arc<AccessConfig> {
        // Ignoring poison is safe: no panic can leave the state partially updated.
        let state = self.state.read().unwrap_or_else(PoisonError::into_inner);
        let Some(file) = &self.source.file else { return Arc::clone(&state.config) };

        let version = FileVersion::read(file, &self.clock);
        if version.is_some() && state.version == version {
            return Arc::clone(&state.config);
        }
        drop(state);

        self.reload(file, version)
    }

    fn reload(&self, file: &Path, version: Option<FileVersion>) -> Arc<AccessConfig> {
        let contents = self.source.read();
        let mut state = self.state.write().unwrap_or_else(PoisonError::into_inner);
        state.version = version;

        let parsed = match contents {
            // An unchanged text keeps its configuration, and so its caches.
            Ok(text) if text == state.config.text => {
                state.last_error = None;
                state.invalid_since = None;
                return Arc::clone(&state.config);
            }
            Ok(text) => AccessConfig::parse(text, &self.source),
            Err(error) => Err(KeySourceError::from(error)),
        };

        match parsed {
            Ok(config) => {
                state.last_error = None;
                state.invalid_since = None;
                tracing::info!(
                    event = "access_reloaded",
                    "reloaded the access settings from {}",
                    file.display()
                );
                if config.settings.limits != state.config.settings.limits {
                    self.rate_limits.reset();
                }
                self.quotas.set(config.settings.quotas.clone());
                state.config = Arc::new(config);
            }
            Err(error) => self.record_failure(&mut state, file, error.to_string()),
        }
        Arc::clone(&state.config)
    }

    /// Logs a new `error`, and suspends the file's credentials once the grace period has ended.
    fn record_failure(&self, state: &mut ReloadState, file: &Path, error: String) {
        if state.last_error.as_ref() != Some(&error) {
            tracing::warn!(
                event = "access_reload_failed",
                "cannot reload {}, so its keys and tokens are rejected until it is fixed: {error}",
                file.display()
            );
        }
        state.last_error = Some(error);

        let now = self.clock.now();
        let invalid_since = *state.invalid_since.get_or_insert(now);
        if now.since(invalid_since) < REWRITE_GRACE_PERIOD {
            // The grace period must end even if the file does not change again.
            state.version = None;
        } else if !state.config.is_suspended {
            state.config = Arc::new(state.config.suspended(&self.source));
        }
    }
}
