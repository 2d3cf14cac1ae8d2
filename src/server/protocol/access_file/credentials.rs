//! The sections `keys`, `issuers` and `introspection`, which define who can authenticate.

use std::sync::Arc;

use serde::Deserialize;
use weir_policy::access::Caller;
use weir_policy::quota::Limit;

use super::grant::{Grant, parse_permissions, parse_tenant};
use super::limits::RawLimit;
use super::{AccessFileError, ApiKeyEntry, Introspection, Issuer, KeyHash, invalid_value};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RawKey {
    name: String,
    tenant: Option<String>,
    permissions: Vec<String>,
    hash: String,
    #[serde(default)]
    limits: RawLimit,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RawIssuer {
    issuer: String,
    audience: String,
    tenant: Option<String>,
    tenant_claim: Option<String>,
    permissions: Vec<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RawIntrospection {
    url: String,
    audience: Option<String>,
    client_id: String,
    client_secret: String,
    tenant: Option<String>,
    tenant_claim: Option<String>,
    permissions: Vec<String>,
}

impl RawKey {
    pub(super) fn parse(
        self,
        path: &str,
        defaults: Limit,
    ) -> Result<(KeyHash, ApiKeyEntry), AccessFileError> {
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

impl RawIssuer {
    /// Validates the issuer, which must differ from all `earlier` ones in its URL or its audience.
    pub(super) fn parse(self, path: &str, earlier: &[Issuer]) -> Result<Issuer, AccessFileError> {
        let Self { issuer: url, audience, tenant, tenant_claim, permissions } = self;
        check_url(&format!("{path}.issuer"), &url)?;
        if earlier.iter().any(|known| known.url == url && known.audience == audience) {
            let expected = "an audience that no earlier entry for this issuer has";
            return Err(invalid_value(&format!("{path}.audience"), expected, &audience));
        }
        let grant = Grant::parse(path, tenant, tenant_claim, &permissions)?;
        Ok(Issuer { url, audience, grant })
    }
}

impl RawIntrospection {
    pub(super) fn parse(self) -> Result<Introspection, AccessFileError> {
        let Self { url, audience, client_id, client_secret, tenant, tenant_claim, permissions } =
            self;
        check_url("introspection.url", &url)?;
        let grant = Grant::parse("introspection", tenant, tenant_claim, &permissions)?;
        Ok(Introspection { url, audience, client_id, client_secret, grant })
    }
}

fn check_url(path: &str, url: &str) -> Result<(), AccessFileError> {
    if url.starts_with("https://") || url.starts_with("http://") {
        Ok(())
    } else {
        Err(invalid_value(path, "a URL that starts with https://", url))
    }
}
