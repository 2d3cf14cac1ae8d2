//! The sections `keys`, `issuers` and `introspection`, which define who can authenticate.

use core::net::IpAddr;
use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Deserializer};
use weir_policy::access::Caller;
use weir_policy::quota::Limit;

use super::claim_value::ClaimValue;
use super::grant::{RawGrant, parse_permissions, parse_tenant};
use super::limits::RawLimit;
use super::sessions::parse_sessions;
use super::{
    AccessFileError, ApiKeyEntry, Introspection, Issuer, KeyHash, invalid_value, null_as_default,
};

/// The issuer from which every customer of Google Cloud can get a token for any audience.
const GOOGLE: &str = "https://accounts.google.com";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RawKey {
    name: String,
    #[serde(default, deserialize_with = "null_as_empty")]
    tenant: Option<String>,
    permissions: Vec<String>,
    #[serde(default, deserialize_with = "null_as_empty")]
    sessions: Option<Vec<String>>,
    hash: String,
    #[serde(default)]
    limits: RawLimit,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RawIssuer {
    issuer: String,
    audience: String,
    #[serde(default, deserialize_with = "null_as_empty")]
    tenant: Option<String>,
    #[serde(default, deserialize_with = "null_as_empty")]
    tenant_claim: Option<String>,
    #[serde(default, deserialize_with = "null_as_empty")]
    sessions: Option<Vec<String>>,
    #[serde(default, deserialize_with = "null_as_empty")]
    sessions_claim: Option<String>,
    permissions: Vec<String>,
    #[serde(default)]
    default_permissions: Vec<String>,
    #[serde(default)]
    required_claims: BTreeMap<String, ClaimValue>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RawIntrospection {
    url: String,
    #[serde(default, deserialize_with = "null_as_empty")]
    audience: Option<String>,
    client_id: String,
    client_secret: String,
    #[serde(default, deserialize_with = "null_as_empty")]
    tenant: Option<String>,
    #[serde(default, deserialize_with = "null_as_empty")]
    tenant_claim: Option<String>,
    #[serde(default, deserialize_with = "null_as_empty")]
    sessions: Option<Vec<String>>,
    #[serde(default, deserialize_with = "null_as_empty")]
    sessions_claim: Option<String>,
    permissions: Vec<String>,
    #[serde(default)]
    default_permissions: Vec<String>,
    #[serde(default)]
    required_claims: BTreeMap<String, ClaimValue>,
}

/// Deserializes a field without a value as an empty string or list, which is then rejected. A template
/// leaves `tenant:` if its variable is not set, and that must not select the default tenant.
fn null_as_empty<'de, T, D>(deserializer: D) -> Result<Option<T>, D::Error>
where
    T: Deserialize<'de> + Default,
    D: Deserializer<'de>,
{
    null_as_default(deserializer).map(Some)
}

impl RawKey {
    pub(super) fn parse(
        self,
        path: &str,
        defaults: Limit,
    ) -> Result<(KeyHash, ApiKeyEntry), AccessFileError> {
        let Self { name, tenant, permissions, sessions, hash, limits } = self;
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
        let session_names = sessions.map(|names| parse_sessions(path, &names, granted));
        let caller = Caller {
            name: name.into(),
            tenant,
            permissions: granted,
            session_scope: None,
            session_names: session_names.transpose()?,
        };
        let limit = limits.parse(&format!("{path}.limits"), defaults)?;
        Ok((KeyHash(*hash.as_bytes()), ApiKeyEntry { caller: Arc::new(caller), limit }))
    }
}

impl RawIssuer {
    /// Validates the issuer, which must apply to some token to which no `earlier` one applies.
    pub(super) fn parse(self, path: &str, earlier: &[Issuer]) -> Result<Issuer, AccessFileError> {
        let Self { issuer: url, audience, .. } = self;
        check_url(&format!("{path}.issuer"), &url)?;
        let grant = RawGrant {
            audience: Some(audience.clone()),
            tenant: self.tenant,
            tenant_claim: self.tenant_claim,
            sessions: self.sessions,
            sessions_claim: self.sessions_claim,
            permissions: self.permissions,
            default_permissions: self.default_permissions,
            required_claims: self.required_claims,
        };
        let grant = grant.parse(path)?;

        let takes_its_tokens = |known: &Issuer| {
            known.url == url
                && known.audience == audience
                && known.grant.required_claims.follow_from(&grant.required_claims)
        };
        if earlier.iter().any(takes_its_tokens) {
            let expected = "an audience or `required_claims` that no earlier entry already covers";
            return Err(invalid_value(&format!("{path}.audience"), expected, &audience));
        }

        if url == GOOGLE
            && !grant.default_permissions.is_empty()
            && grant.required_claims.is_empty()
        {
            let expected = "a claim such as `sub`, because anyone can get a token from Google";
            return Err(invalid_value(&format!("{path}.required_claims"), expected, "none"));
        }
        Ok(Issuer { url, audience, grant })
    }
}

impl RawIntrospection {
    pub(super) fn parse(self) -> Result<Introspection, AccessFileError> {
        let Self { url, audience, client_id, client_secret, .. } = self;
        check_url("introspection.url", &url)?;
        let grant = RawGrant {
            audience: audience.clone(),
            tenant: self.tenant,
            tenant_claim: self.tenant_claim,
            sessions: self.sessions,
            sessions_claim: self.sessions_claim,
            permissions: self.permissions,
            default_permissions: self.default_permissions,
            required_claims: self.required_claims,
        };
        let grant = grant.parse("introspection")?;
        Ok(Introspection { url, audience, client_id, client_secret, grant })
    }
}

fn check_url(path: &str, url: &str) -> Result<(), AccessFileError> {
    if is_secure_url(url) {
        Ok(())
    } else {
        Err(invalid_value(path, "a URL that starts with https://, or http:// for localhost", url))
    }
}

/// Returns whether `url` uses HTTPS, or HTTP with a loopback host. At any other URL of an identity
/// provider, an attacker on the network could read tokens, or supply the keys that verify them.
pub fn is_secure_url(url: &str) -> bool {
    let Some(after_scheme) = url.strip_prefix("http://") else {
        return url.starts_with("https://");
    };
    let authority = after_scheme.split('/').next().unwrap_or_default();
    let host = match authority.rsplit_once(':') {
        Some((host, port)) if port.parse::<u16>().is_ok() => host,
        Some(_) | None => authority,
    };
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    host == "localhost" || address.is_ok_and(|address| address.is_loopback())
}
