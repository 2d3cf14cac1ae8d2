//! Parsing of `access.yaml`, which configures API keys, token issuers, rate limits and quotas.
//!
//! serde reads the file into the `Raw…` types. Their `parse` methods validate the values, and take the
//! `path` of the object in the file, such as `keys[2]`, for error messages.

mod claim_value;
mod claims;
mod credentials;
mod grant;
mod limits;
mod sessions;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

pub use credentials::is_secure_url;
use credentials::{RawIntrospection, RawIssuer, RawKey};
pub use grant::Grant;
use limits::{RawLimits, RawQuotaTable};
pub use limits::{parse_request_limit, parse_stream_limit};
use serde::{Deserialize, Deserializer, Serialize};
use weir_policy::access::{Caller, Permission, Permissions, Tenant};
use weir_policy::quota::{Limit, Limits};
use weir_policy::tenant_quota::QuotaTable;

/// Prefix of every API key that `weir key` generates.
pub const KEY_PREFIX: &str = "weir_";

/// BLAKE3 hash of an API key. Keys have 256 random bits, so an unsalted hash reveals nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct KeyHash([u8; 32]);

impl KeyHash {
    pub fn from_key(key: &str) -> Self {
        Self(*blake3::hash(key.as_bytes()).as_bytes())
    }
}

impl fmt::Display for KeyHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&blake3::Hash::from_bytes(self.0).to_hex())
    }
}

/// A server's authentication and rate limit settings.
#[derive(Debug, Clone, Default)]
pub struct AccessSettings {
    pub keys: BTreeMap<KeyHash, ApiKeyEntry>,
    pub issuers: Vec<Issuer>,
    pub introspection: Option<Introspection>,
    pub limits: Limits,
    pub quotas: QuotaTable,
}

/// The settings that apply where the access file has none.
#[derive(Debug, Clone, Copy)]
pub struct AccessDefaults {
    pub user: Limit,
    /// The `sessions` quota of each tenant.
    pub sessions: Option<u64>,
    /// If `false`, the file's issuers and introspection endpoint are checked, but not used.
    pub accepts_tokens: bool,
}

impl Default for AccessDefaults {
    fn default() -> Self {
        Self { user: Limits::default().user, sessions: None, accepts_tokens: true }
    }
}

/// The identity and limits associated with an API key.
#[derive(Debug, Clone)]
pub struct ApiKeyEntry {
    pub caller: Arc<Caller>,
    pub limit: Limit,
}

/// A trusted issuer of signed tokens (OpenID Connect Discovery 1.0, RFC 8414).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Issuer {
    /// The `iss` claim of the issuer's tokens, and the base URL for discovery.
    pub url: String,
    /// The value that a signed token's `aud` claim must contain for this server to accept the
    /// token.
    pub audience: String,
    pub grant: Grant,
}

/// An OAuth 2.0 token introspection endpoint and its client credentials (RFC 7662).
#[derive(Clone, PartialEq, Eq)]
pub struct Introspection {
    pub url: String,
    pub client_id: String,
    pub client_secret: String,
    /// The value that the `aud` claim of the introspection response must contain.
    pub audience: Option<String>,
    pub grant: Grant,
}

impl fmt::Debug for Introspection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Introspection").field("url", &self.url).finish_non_exhaustive()
    }
}

/// A syntax error or an invalid value in `access.yaml`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AccessFileError {
    #[error("{0}; check the YAML syntax and the field names")]
    Syntax(String),
    #[error("{path}: expected {expected}, found {found}")]
    InvalidValue { path: String, expected: &'static str, found: String },
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawAccessFile {
    #[serde(default, deserialize_with = "null_as_default")]
    keys: Vec<RawKey>,
    #[serde(default, deserialize_with = "null_as_default")]
    issuers: Vec<RawIssuer>,
    introspection: Option<RawIntrospection>,
    #[serde(default, deserialize_with = "null_as_default")]
    limits: RawLimits,
    #[serde(default, deserialize_with = "null_as_default")]
    quotas: RawQuotaTable,
}

/// Deserializes an empty YAML value as the default, as if its key were absent.
fn null_as_default<'de, T, D>(deserializer: D) -> Result<T, D::Error>
where
    T: Deserialize<'de> + Default,
    D: Deserializer<'de>,
{
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

impl AccessSettings {
    /// Returns the tenants that the file names. A token's claim can name others.
    pub fn tenants(&self) -> BTreeSet<Tenant> {
        let of_keys = self.keys.values().map(|entry| &entry.caller.tenant);
        let of_issuers = self.issuers.iter().map(|issuer| &issuer.grant.tenant);
        let of_introspection = self.introspection.iter().map(|endpoint| &endpoint.grant.tenant);
        let with_quotas = self.quotas.tenants.keys();
        of_keys.chain(of_issuers).chain(of_introspection).chain(with_quotas).cloned().collect()
    }

    /// Parses the text of `access.yaml` into API keys, token issuers and rate limits.
    ///
    /// # Errors
    /// Returns the first error found, with its location. API keys in the message are redacted.
    pub fn from_yaml(text: &str) -> Result<Self, AccessFileError> {
        Self::with_defaults(text, AccessDefaults::default())
    }

    /// Like [`from_yaml`](Self::from_yaml), with other defaults.
    ///
    /// # Errors
    /// The same as `from_yaml`.
    pub fn with_defaults(text: &str, defaults: AccessDefaults) -> Result<Self, AccessFileError> {
        // Disable source snippets: if a file of secret keys is passed by mistake, they must not end
        // up in the log.
        let options = serde_saphyr::options! { with_snippet: false, coerce_quoted_scalars: true };
        let file = serde_saphyr::from_str_with_options(text, options);
        let RawAccessFile { keys, issuers, introspection, limits, quotas } =
            file.map_err(|error| AccessFileError::Syntax(redact_keys(&error.to_string())))?;

        let limits = limits.parse(defaults.user)?;
        let mut settings =
            Self { limits, quotas: quotas.parse(defaults.sessions)?, ..Self::default() };

        for (index, key) in keys.into_iter().enumerate() {
            let path = format!("keys[{index}]");
            let (hash, entry) = key.parse(&path, limits.user)?;
            if settings.keys.insert(hash, entry).is_some() {
                let expected = "a unique key hash";
                return Err(invalid_value(&format!("{path}.hash"), expected, "a duplicate"));
            }
        }

        for (index, issuer) in issuers.into_iter().enumerate() {
            let issuer = issuer.parse(&format!("issuers[{index}]"), &settings.issuers)?;
            settings.issuers.push(issuer);
        }
        settings.introspection = introspection.map(RawIntrospection::parse).transpose()?;

        if !defaults.accepts_tokens {
            settings.issuers = vec![];
            settings.introspection = None;
        }
        Ok(settings)
    }

    /// Returns `true` if there are no API keys, issuers or introspection endpoint, so that no
    /// caller could authenticate.
    pub fn has_no_credentials(&self) -> bool {
        self.keys.is_empty() && self.issuers.is_empty() && self.introspection.is_none()
    }

    /// Returns the same limits and quotas without any API key, issuer or introspection endpoint.
    #[must_use]
    pub fn without_credentials(&self) -> Self {
        Self { limits: self.limits, quotas: self.quotas.clone(), ..Self::default() }
    }

    /// Adds an API key with the `admin` permission, under the name `WEIR_KEY`.
    pub fn add_admin_key(&mut self, key: &str) {
        let permissions = Permissions::from_iter([Permission::Admin]);
        let caller = Caller {
            name: "WEIR_KEY".into(),
            tenant: Tenant::default(),
            permissions,
            session_scope: None,
            session_names: None,
        };
        let entry = ApiKeyEntry { caller: Arc::new(caller), limit: self.limits.user };
        self.keys.insert(KeyHash::from_key(key), entry);
    }
}

fn invalid_value(path: &str, expected: &'static str, found: &str) -> AccessFileError {
    const MAX_QUOTED_CHARS: usize = 80;
    let found: String = redact_keys(found).chars().take(MAX_QUOTED_CHARS).collect();
    AccessFileError::InvalidValue { path: path.to_owned(), expected, found: format!("`{found}`") }
}

/// Replaces every API key with the prefix `weir_` in `message` by `weir_…`.
fn redact_keys(message: &str) -> String {
    let is_key_char = |c: char| c.is_ascii_alphanumeric() || ['-', '_'].contains(&c);
    let mut parts = message.split(KEY_PREFIX);
    let mut redacted = parts.next().unwrap_or_default().to_owned();
    for after_prefix in parts {
        redacted.push_str(KEY_PREFIX);
        redacted.push('…');
        redacted.push_str(after_prefix.trim_start_matches(is_key_char));
    }
    redacted
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use weir_policy::quota::Quota;
    use weir_policy::tenant_quota::TenantQuotas;

    use super::*;

    /// The hash of the empty key.
    const HASH: &str = "af1349b9f5f9a1a6a0404dea36dcc9499bcb25c9adc112b7cc9a93cae41f3262";

    fn error_message(text: &str) -> String {
        AccessSettings::from_yaml(text).unwrap_err().to_string()
    }

    #[test]
    fn parses_keys_permissions_and_limits() {
        let text = format!(
            "keys:
  - {{name: meter-7, tenant: grid, permissions: [change], hash: {HASH}, limits: {{requests: 5/1m}}}}
limits:
  address: {{requests: off}}
"
        );
        let settings = AccessSettings::from_yaml(&text).unwrap();
        let ApiKeyEntry { caller, limit } = &settings.keys[&KeyHash::from_key("")];
        assert_eq!((&*caller.name, caller.tenant.as_str()), ("meter-7", "grid"));
        assert!(caller.has_permission(Permission::Change));
        assert!(!caller.has_permission(Permission::Read));
        let minute = Quota { requests: 5, window: Duration::from_secs(60) };
        assert_eq!(*limit, Limit { requests: Some(minute), streams: Some(100) });
        assert_eq!(settings.limits.address, None);
        assert_eq!(settings.limits.user, Limits::default().user);
    }

    #[test]
    fn tenant_quotas_override_the_defaults_field_by_field() {
        let text = "quotas:
  default: {sessions: 5, memory: 2MiB, uploads: 3}
  tenants:
    grid: {sessions: off, stored_bytes: 1kB}
";
        let QuotaTable { default, tenants } = AccessSettings::from_yaml(text).unwrap().quotas;
        let memory_bytes = Some(2 << 20);
        let uploads = Some(3);
        let expected =
            |sessions, stored_bytes| TenantQuotas { sessions, memory_bytes, stored_bytes, uploads };
        assert_eq!(default, expected(Some(5), None));
        assert_eq!(tenants, [(Tenant::new("grid"), expected(None, Some(1_000)))].into());
        let message = error_message("quotas: {tenants: {grid: {memory: 8}}}");
        assert!(message.starts_with("quotas.tenants.grid.memory: expected"), "{message}");
    }

    #[test]
    fn invalid_values_are_reported_with_their_path() {
        let key = |fields: &str| {
            format!("keys: [{{name: a, permissions: [read], hash: {HASH}{fields}}}]")
        };
        assert!(!AccessSettings::from_yaml(&key("")).unwrap().has_no_credentials());
        for text in ["", "limits: {}", "keys:", "keys: []\nissuers:\nlimits:"] {
            assert!(AccessSettings::from_yaml(text).unwrap().has_no_credentials(), "`{text}`");
        }

        let issuer = "{issuer: 'https://login.example', audience: weir, permissions: [read]";
        for (text, expected) in [
            ("kyes: []".to_owned(), "kyes"),
            (key(", limits: {requests: 0/1h}"), "keys[0].limits.requests: expected"),
            (key(", limits: {requests: 10/0s}"), "such as 1000/1h, found `10/0s`"),
            (key(", limits: {streams: -1}"), "non-negative integer, found `-1`"),
            (key(", roles: []"), "roles"),
            ("limits: {address: {streams: 5}}".to_owned(), "streams"),
            ("keys: [{name: a, permissions: [raed], hash: 00}]".to_owned(), "keys[0].hash"),
            (
                key("").replace("read", "raed"),
                "keys[0].permissions: expected one or more of read, report",
            ),
            (key(", sessions: []"), "keys[0].sessions"),
            (key(", sessions: "), "keys[0].sessions"),
            (key(", sessions: ['city-*']"), "keys[0].sessions"),
            (key(&format!(", sessions: {:?}", ["city"; 257])), "keys[0].sessions"),
            (key(", sessions: [city]").replace("read", "metrics"), "keys[0].permissions"),
            (key(", sessions: [city]").replace("read", "admin"), "keys[0].permissions"),
            (key("").replace("[read]", "[]"), "keys[0].permissions"),
            (key("").replace("name: a", "name: ''"), "keys[0].name"),
            (key(", tenant: ''"), "keys[0].tenant"),
            (format!("issuers: [{issuer}, tenant: ''}}]"), "issuers[0].tenant"),
            (format!("issuers: [{issuer}}}, {issuer}}}]"), "issuers[1].audience"),
            (
                format!(
                    "keys: [{{name: a, permissions: [read], hash: {HASH}}}, {{name: b, permissions: [read], hash: {HASH}}}]"
                ),
                "keys[1].hash",
            ),
            (
                "issuers: [{issuer: login.example, audience: weir, permissions: [read]}]"
                    .to_owned(),
                "issuers[0].issuer: expected a URL that starts with https://",
            ),
        ] {
            let found = error_message(&text);
            assert!(found.contains(expected), "`{text}`: {found}");
        }
    }

    #[test]
    fn errors_redact_misplaced_api_keys() {
        let key = "weir_0123456789-_ABCDEFabcdef0123456789-_ABCDEFabc";
        for text in
            [key.to_owned(), format!("keys: {key}"), format!("{key}: 3"), format!("keys: [{key}]")]
        {
            let message = error_message(&text);
            assert!(!message.contains("0123"), "{message}");
        }
    }
}
