//! Parsing of `access.yaml`, which configures API keys, token issuers, rate limits and quotas.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use serde::de::{self, Deserializer, Visitor};
use serde::{Deserialize, Serialize};
use weir_policy::access::{Caller, Permission, Permissions, Tenant};
use weir_policy::quota::{Limit, Limits, Quota};
use weir_policy::tenant_quota::{QuotaTable, TenantQuotas};

use crate::values::byte_size::parse_bytes;
use crate::values::duration::parse_duration;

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

/// The tenant and permissions granted to the tokens of an issuer or introspection endpoint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Grant {
    tenant: Tenant,
    /// The claim that holds a token's tenant. If `None`, all tokens belong to `tenant`.
    tenant_claim: Option<String>,
    permissions: Permissions,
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

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawKey {
    name: String,
    tenant: Option<String>,
    permissions: Vec<String>,
    hash: String,
    #[serde(default)]
    limits: RawLimit,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawIssuer {
    issuer: String,
    audience: String,
    tenant: Option<String>,
    tenant_claim: Option<String>,
    permissions: Vec<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawIntrospection {
    url: String,
    audience: Option<String>,
    client_id: String,
    client_secret: String,
    tenant: Option<String>,
    tenant_claim: Option<String>,
    permissions: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct RawLimits {
    user: RawLimit,
    address: RawAddressLimit,
    all: RawLimit,
}

/// The limit per IP address. It has no `streams`, because a stream requires authentication.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct RawAddressLimit {
    requests: Option<RawScalar>,
}

/// The limits on request rate and concurrent streams as written in `access.yaml`, before
/// validation. Absent fields keep their defaults.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct RawLimit {
    requests: Option<RawScalar>,
    streams: Option<RawScalar>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct RawQuotaTable {
    default: RawQuotas,
    #[serde(deserialize_with = "null_as_default")]
    tenants: BTreeMap<String, RawQuotas>,
}

/// A tenant's quotas as written in `access.yaml`. Absent fields keep their defaults.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct RawQuotas {
    sessions: Option<RawScalar>,
    memory: Option<RawScalar>,
    stored_bytes: Option<RawScalar>,
    uploads: Option<RawScalar>,
}

/// A YAML scalar as text. A custom visitor is needed because `off` may parse as a string or as a
/// boolean.
#[derive(Debug)]
struct RawScalar(String);

impl<'de> Deserialize<'de> for RawScalar {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct ScalarVisitor;
        impl Visitor<'_> for ScalarVisitor {
            type Value = RawScalar;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a number or `off`")
            }
            fn visit_str<E: de::Error>(self, text: &str) -> Result<RawScalar, E> {
                Ok(RawScalar(text.to_owned()))
            }
            fn visit_u64<E: de::Error>(self, number: u64) -> Result<RawScalar, E> {
                Ok(RawScalar(number.to_string()))
            }
            fn visit_i64<E: de::Error>(self, number: i64) -> Result<RawScalar, E> {
                Ok(RawScalar(number.to_string()))
            }
            fn visit_bool<E: de::Error>(self, is_on: bool) -> Result<RawScalar, E> {
                Ok(RawScalar(if is_on { "on" } else { "off" }.to_owned()))
            }
        }
        deserializer.deserialize_any(ScalarVisitor)
    }
}

impl AccessSettings {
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
        let options = serde_saphyr::options! { with_snippet: false };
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
            let path = format!("issuers[{index}]");
            let RawIssuer { issuer: url, audience, tenant, tenant_claim, permissions } = issuer;
            check_url(&format!("{path}.issuer"), &url)?;
            if settings.issuers.iter().any(|known| known.url == url && known.audience == audience) {
                let expected = "an audience that no earlier entry for this issuer has";
                return Err(invalid_value(&format!("{path}.audience"), expected, &audience));
            }
            let grant = Grant::parse(&path, tenant, tenant_claim, &permissions)?;
            settings.issuers.push(Issuer { url, audience, grant });
        }

        if let Some(introspection) = introspection {
            let RawIntrospection {
                url,
                audience,
                client_id,
                client_secret,
                tenant,
                tenant_claim,
                permissions,
            } = introspection;
            check_url("introspection.url", &url)?;
            let grant = Grant::parse("introspection", tenant, tenant_claim, &permissions)?;
            settings.introspection =
                Some(Introspection { url, audience, client_id, client_secret, grant });
        }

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

    /// Adds an API key with the `admin` permission, under the name `WEIR_KEY`.
    pub fn add_admin_key(&mut self, key: &str) {
        let permissions = Permissions::from_iter([Permission::Admin]);
        let caller = Caller {
            name: "WEIR_KEY".into(),
            tenant: Tenant::default(),
            permissions,
            session_scope: None,
        };
        let entry = ApiKeyEntry { caller: Arc::new(caller), limit: self.limits.user };
        self.keys.insert(KeyHash::from_key(key), entry);
    }
}

impl RawKey {
    fn parse(self, path: &str, defaults: Limit) -> Result<(KeyHash, ApiKeyEntry), AccessFileError> {
        let Self { name, tenant, permissions, hash, limits } = self;
        let parsed = blake3::Hash::from_hex(hash.as_bytes());
        let hash = parsed.map_err(|_| {
            invalid_value(
                &format!("{path}.hash"),
                "the 64 hexadecimal digits printed by `weir key`",
                &hash,
            )
        })?;
        if name.is_empty() {
            return Err(invalid_value(&format!("{path}.name"), "a non-empty name", "none"));
        }
        let granted = parse_permissions(path, &permissions)?;
        let tenant = parse_tenant(path, tenant.as_deref())?;
        let caller =
            Caller { name: name.into(), tenant, permissions: granted, session_scope: None };
        let limit = limits.parse(&format!("{path}.limits"), defaults)?;
        Ok((KeyHash(*hash.as_bytes()), ApiKeyEntry { caller: Arc::new(caller), limit }))
    }
}

impl RawLimits {
    fn parse(self, user: Limit) -> Result<Limits, AccessFileError> {
        let defaults = Limits { user, ..Limits::default() };
        Ok(Limits {
            user: self.user.parse("limits.user", defaults.user)?,
            address: parse_field(
                self.address.requests,
                "limits.address.requests",
                parse_request_limit,
            )?
            .unwrap_or(defaults.address),
            all: self.all.parse("limits.all", defaults.all)?,
        })
    }
}

impl RawLimit {
    fn parse(self, path: &str, defaults: Limit) -> Result<Limit, AccessFileError> {
        let requests =
            parse_field(self.requests, &format!("{path}.requests"), parse_request_limit)?;
        let streams = parse_field(self.streams, &format!("{path}.streams"), parse_stream_limit)?;
        Ok(Limit {
            requests: requests.unwrap_or(defaults.requests),
            streams: streams.unwrap_or(defaults.streams),
        })
    }
}

impl RawQuotaTable {
    fn parse(self, sessions: Option<u64>) -> Result<QuotaTable, AccessFileError> {
        let default = TenantQuotas { sessions, ..TenantQuotas::default() };
        let default = self.default.parse("quotas.default", default)?;
        let tenants = self.tenants.into_iter().map(|(name, quotas)| {
            Ok((Tenant::new(&name), quotas.parse(&format!("quotas.tenants.{name}"), default)?))
        });
        Ok(QuotaTable { default, tenants: tenants.collect::<Result<_, AccessFileError>>()? })
    }
}

impl RawQuotas {
    fn parse(self, path: &str, defaults: TenantQuotas) -> Result<TenantQuotas, AccessFileError> {
        type Parser = fn(&str) -> Result<Option<u64>, &'static str>;
        let count: Parser = |text| Ok(parse_stream_limit(text)?.map(u64::from));
        let size: Parser = |text| {
            const EXPECTED: &str = "`off` or a size with a unit, such as 512MiB";
            (text != "off").then(|| parse_bytes(text).or(Err(EXPECTED))).transpose()
        };
        let quota = |field, name: &str, parse: Parser, default| {
            parse_field(field, &format!("{path}.{name}"), parse)
                .map(|quota| quota.unwrap_or(default))
        };
        Ok(TenantQuotas {
            sessions: quota(self.sessions, "sessions", count, defaults.sessions)?,
            memory_bytes: quota(self.memory, "memory", size, defaults.memory_bytes)?,
            stored_bytes: quota(self.stored_bytes, "stored_bytes", size, defaults.stored_bytes)?,
            uploads: quota(self.uploads, "uploads", count, defaults.uploads)?,
        })
    }
}

/// Parses the field at `path`, if it is present.
fn parse_field<T>(
    field: Option<RawScalar>,
    path: &str,
    parse: fn(&str) -> Result<T, &'static str>,
) -> Result<Option<T>, AccessFileError> {
    let parse =
        |RawScalar(text)| parse(&text).map_err(|expected| invalid_value(path, expected, &text));
    field.map(parse).transpose()
}

/// Parses a request quota such as `1000/1h`, or `off` for none.
///
/// # Errors
/// Returns a description of the expected form.
pub fn parse_request_limit(text: &str) -> Result<Option<Quota>, &'static str> {
    const EXPECTED: &str = "`off` or a number of requests per time window, such as 1000/1h";
    (text != "off").then(|| parse_quota(text).ok_or(EXPECTED)).transpose()
}

/// Parses a number of concurrent streams, or `off` for no limit.
///
/// # Errors
/// Returns a description of the expected form.
pub fn parse_stream_limit(text: &str) -> Result<Option<u32>, &'static str> {
    (text != "off").then(|| text.parse().or(Err("`off` or a non-negative integer"))).transpose()
}

/// Replaces every API key with the prefix `weir_` in `message` by `weir_…`.
fn redact_keys(message: &str) -> String {
    let mut parts = message.split(KEY_PREFIX);
    let first = parts.next().unwrap_or_default().to_owned();
    let is_key_char = |c: char| c.is_ascii_alphanumeric() || ['-', '_'].contains(&c);
    parts.fold(first, |text, part| text + KEY_PREFIX + "…" + part.trim_start_matches(is_key_char))
}

fn parse_quota(text: &str) -> Option<Quota> {
    let (requests, window) = text.split_once('/')?;
    let requests = requests.trim().parse().ok().filter(|requests| *requests > 0)?;
    let is_in_range = |window: &Duration| {
        (Duration::from_secs(1)..=Duration::from_secs(366 * 86_400)).contains(window)
    };
    let window = parse_duration(window.trim()).ok().filter(is_in_range)?;
    Some(Quota { requests, window })
}

fn parse_tenant(path: &str, name: Option<&str>) -> Result<Tenant, AccessFileError> {
    match name {
        Some("") => Err(invalid_value(&format!("{path}.tenant"), "a non-empty name", "none")),
        name => Ok(name.map(Tenant::new).unwrap_or_default()),
    }
}

fn parse_permissions(path: &str, names: &[String]) -> Result<Permissions, AccessFileError> {
    const EXPECTED: &str = "one or more of read, change, solve, metrics and admin";
    let parse_one = |name: &String| {
        Permission::from_name(name)
            .ok_or_else(|| invalid_value(&format!("{path}.permissions"), EXPECTED, name))
    };
    let parsed: Permissions = names.iter().map(parse_one).collect::<Result<_, _>>()?;
    if parsed.is_empty() {
        Err(invalid_value(&format!("{path}.permissions"), EXPECTED, "none"))
    } else {
        Ok(parsed)
    }
}

fn check_url(path: &str, url: &str) -> Result<(), AccessFileError> {
    if url.starts_with("https://") || url.starts_with("http://") {
        Ok(())
    } else {
        Err(invalid_value(path, "a URL that starts with https://", url))
    }
}

fn invalid_value(path: &str, expected: &'static str, found: &str) -> AccessFileError {
    let found: String = redact_keys(found).chars().take(80).collect();
    AccessFileError::InvalidValue { path: path.to_owned(), expected, found: format!("`{found}`") }
}

impl Grant {
    fn parse(
        path: &str,
        tenant: Option<String>,
        tenant_claim: Option<String>,
        permissions: &[String],
    ) -> Result<Self, AccessFileError> {
        if tenant.is_some() && tenant_claim.is_some() {
            let expected = "either `tenant` or `tenant_claim`";
            return Err(invalid_value(path, expected, "both"));
        }
        let tenant = parse_tenant(path, tenant.as_deref())?;
        Ok(Self { tenant, tenant_claim, permissions: parse_permissions(path, permissions)? })
    }

    /// Returns the caller identified by a token's claims (RFC 7519, RFC 7662, RFC 9068). If the
    /// token has `weir:` scopes, such as `weir:read`, the granted permissions are restricted to
    /// those.
    ///
    /// # Errors
    /// Returns a message if the subject or tenant claim is missing, empty or too long.
    pub fn caller(&self, claims: &serde_json::Value) -> Result<Caller, String> {
        let text = |name: &str| claims.get(name)?.as_str().filter(|text| !text.is_empty());
        let name = text("sub").or_else(|| text("username")).or_else(|| text("client_id"));
        let name = name.ok_or(
            "the token has no `sub`, `username` or `client_id` claim; configure the issuer to \
             include one",
        )?;
        check_length(name)?;

        let tenant = match &self.tenant_claim {
            None => self.tenant.clone(),
            Some(claim) => match text(claim) {
                Some(tenant) => {
                    check_length(tenant)?;
                    Tenant::new(tenant)
                }
                None => {
                    return Err(format!(
                        "the token's tenant claim `{claim}` is missing or empty; configure the \
                         issuer to include it"
                    ));
                }
            },
        };

        let scopes =
            ["scope", "scp"].map(|name| split_scopes(claims.get(name))).into_iter().flatten();
        let scopes: Vec<&str> = scopes.filter_map(|scope| scope.strip_prefix("weir:")).collect();
        let is_in_scope =
            |permission: &Permission| scopes.is_empty() || scopes.contains(&permission.as_str());
        let permissions =
            Permission::ALL.into_iter().filter(|permission| self.permissions.contains(*permission));
        let permissions = permissions.filter(is_in_scope).collect();
        Ok(Caller { name: name.into(), tenant, permissions, session_scope: None })
    }
}

/// Splits a scope claim into scopes. The claim is a space-separated string or, with some issuers,
/// an array.
fn split_scopes(scope: Option<&serde_json::Value>) -> Vec<&str> {
    let list = scope.and_then(serde_json::Value::as_array).into_iter().flatten();
    let texts = scope.into_iter().chain(list).filter_map(serde_json::Value::as_str);
    texts.flat_map(|text| text.split_whitespace()).collect()
}

/// Rejects a subject or tenant longer than 255 bytes, because the server stores them (OpenID
/// Connect Core 1.0 §2).
fn check_length(name: &str) -> Result<(), String> {
    const MAX_BYTES: usize = 255;
    if name.len() <= MAX_BYTES {
        Ok(())
    } else {
        Err(format!(
            "the token's subject or tenant exceeds {MAX_BYTES} bytes; configure the issuer to use \
             a shorter one"
        ))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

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
        assert!(
            caller.has_permission(Permission::Change) && !caller.has_permission(Permission::Read)
        );
        let minute = Quota { requests: 5, window: Duration::from_secs(60) };
        assert_eq!(*limit, Limit { requests: Some(minute), streams: Some(10) });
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
                "keys[0].permissions: expected one or more of read, change",
            ),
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

    #[test]
    fn token_scope_only_narrows_permissions() {
        let grant = |tenant_claim: Option<&str>| {
            let permissions = ["read", "solve"].map(str::to_owned);
            Grant::parse("", None, tenant_claim.map(str::to_owned), &permissions).unwrap()
        };
        let granted = |scope: &str| {
            let caller = grant(None).caller(&json!({ "sub": "a", "scope": scope })).unwrap();
            Permission::ALL
                .into_iter()
                .filter(|permission| caller.has_permission(*permission))
                .collect::<Vec<_>>()
        };
        assert_eq!(granted("openid email"), [Permission::Read, Permission::Solve]);
        assert_eq!(granted("weir:read openid"), [Permission::Read]);
        assert_eq!(granted("weir:admin"), []);
        let list = json!({ "sub": "a", "scope": ["weir:read"], "scp": "openid" });
        assert!(!grant(None).caller(&list).unwrap().has_permission(Permission::Solve));
        let tenant_for = |claims| grant(Some("org")).caller(&claims).map(|caller| caller.tenant);
        assert_eq!(tenant_for(json!({ "sub": "a", "org": "heat" })), Ok(Tenant::new("heat")));
        assert!(tenant_for(json!({ "sub": "a" })).unwrap_err().contains("`org`"));
        assert!(grant(None).caller(&json!({})).is_err());
        assert!(grant(None).caller(&json!({ "sub": "a".repeat(256) })).is_err());
    }
}
