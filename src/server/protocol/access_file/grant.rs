//! The tenant and permissions that a credential grants, and the caller that a token identifies.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use weir_policy::access::{Caller, Permission, Permissions, Tenant};
use weir_policy::ids::SessionName;

use super::claim_value::ClaimValue;
use super::claims::{RequiredClaims, common_permissions, named_permissions, values};
use super::sessions::{MAX_SESSIONS, check_can_be_limited, parse_sessions};
use super::{AccessFileError, invalid_value};

/// The fields that the entries of `issuers` and `introspection` have in common, before validation.
pub(super) struct RawGrant {
    pub audience: Option<String>,
    pub tenant: Option<String>,
    pub tenant_claim: Option<String>,
    pub sessions: Option<Vec<String>>,
    pub sessions_claim: Option<String>,
    pub permissions: Vec<String>,
    pub default_permissions: Vec<String>,
    pub required_claims: BTreeMap<String, ClaimValue>,
}

/// The tenant and permissions granted to the tokens of an issuer or introspection endpoint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Grant {
    /// The client whose roles count in Keycloak's `resource_access`.
    audience: Option<String>,
    pub(super) tenant: Tenant,
    /// The claim that holds a token's tenant. If `None`, all tokens belong to `tenant`.
    tenant_claim: Option<String>,
    /// The sessions to which all tokens are limited.
    sessions: Option<BTreeSet<SessionName>>,
    /// The claim that holds the sessions to which a token is limited.
    sessions_claim: Option<String>,
    /// The most that a token can get.
    permissions: Permissions,
    /// What a token gets if it names no permission.
    pub(super) default_permissions: Permissions,
    pub(super) required_claims: RequiredClaims,
}

impl RawGrant {
    pub(super) fn parse(self, path: &str) -> Result<Grant, AccessFileError> {
        if self.tenant.is_some() && self.tenant_claim.is_some() {
            let expected = "either `tenant` or `tenant_claim`";
            return Err(invalid_value(path, expected, "both"));
        }
        if self.sessions.is_some() && self.sessions_claim.is_some() {
            let expected = "either `sessions` or `sessions_claim`";
            return Err(invalid_value(path, expected, "both"));
        }
        for (field, value) in [
            ("tenant_claim", &self.tenant_claim),
            ("sessions_claim", &self.sessions_claim),
            ("audience", &self.audience),
        ] {
            if value.as_deref() == Some("") {
                return Err(invalid_value(&format!("{path}.{field}"), "a non-empty name", "none"));
            }
        }

        let permissions = parse_permissions(path, &self.permissions)?;
        let parse_default = |name: &String| {
            let granted = Permission::from_name(name).filter(|named| permissions.contains(*named));
            granted.ok_or_else(|| {
                let expected = "only permissions that are also in `permissions`";
                invalid_value(&format!("{path}.default_permissions"), expected, name)
            })
        };
        let defaults = self.default_permissions.iter().map(parse_default);

        let sessions = self.sessions.map(|names| parse_sessions(path, &names, permissions));
        if self.sessions_claim.is_some() {
            check_can_be_limited(path, permissions)?;
        }

        Ok(Grant {
            audience: self.audience,
            tenant: parse_tenant(path, self.tenant.as_deref())?,
            tenant_claim: self.tenant_claim,
            sessions: sessions.transpose()?,
            sessions_claim: self.sessions_claim,
            permissions,
            default_permissions: defaults.collect::<Result<_, _>>()?,
            required_claims: RequiredClaims::parse(path, self.required_claims)?,
        })
    }
}

impl Grant {
    /// Returns whether a token has the values that the entry's `required_claims` ask for.
    pub fn applies_to(&self, claims: &Value) -> bool {
        self.required_claims.first_unmet(claims).is_none()
    }

    /// Returns the caller identified by a token's claims (RFC 7519, RFC 7662, RFC 9068).
    ///
    /// The caller has those of the entry's permissions that the token names, such as `weir:read`.
    /// If the token names none, it has the entry's default permissions, which can be empty.
    ///
    /// # Errors
    /// Returns a message if a required claim has another value, or if the claim with the
    /// subject, the tenant or the sessions is missing or invalid.
    pub fn caller(&self, claims: &Value) -> Result<Caller, String> {
        if let Some(claim) = self.required_claims.first_unmet(claims) {
            return Err(format!(
                "the token's `{claim}` claim is missing or has a value that this server does not \
                 accept; ask the operator to check `required_claims`"
            ));
        }

        let name = ["sub", "username", "client_id"]
            .into_iter()
            .find_map(|claim| text_claim(claims, claim))
            .ok_or(
                "the token has no `sub`, `username` or `client_id` claim; configure the issuer to \
                 include one",
            )?;
        check_length(name)?;

        let tenant = self.tenant_of(claims)?;
        let permissions = self.permissions_of(claims);
        let session_names = self.sessions_of(claims)?;
        Ok(Caller { name: name.into(), tenant, permissions, session_scope: None, session_names })
    }

    fn sessions_of(&self, claims: &Value) -> Result<Option<BTreeSet<SessionName>>, String> {
        let Some(claim) = &self.sessions_claim else { return Ok(self.sessions.clone()) };
        let names = values(claims, claim).iter().map(|name| SessionName::new(name.as_str()?));
        match names.collect::<Option<BTreeSet<_>>>() {
            Some(names) if (1..=MAX_SESSIONS).contains(&names.len()) => Ok(Some(names)),
            Some(_) | None => Err(format!(
                "the token's sessions claim `{claim}` is missing or invalid; configure the issuer \
                 to include a session name, or an array of 1 to {MAX_SESSIONS} of them"
            )),
        }
    }

    fn tenant_of(&self, claims: &Value) -> Result<Tenant, String> {
        let Some(claim) = &self.tenant_claim else { return Ok(self.tenant.clone()) };
        let found = match &claims[claim] {
            Value::String(name) if !name.is_empty() => {
                check_length(name)?;
                return Ok(Tenant::new(name));
            }
            // A float could be the rounded value of several IDs.
            Value::Number(id) if !id.is_f64() => return Ok(Tenant::new(&id.to_string())),
            Value::Null | Value::String(_) => "missing or empty",
            Value::Number(_) => "not a 64-bit integer",
            Value::Bool(_) => "a boolean",
            Value::Array(_) => "an array",
            Value::Object(_) => "an object",
        };
        Err(format!(
            "the token's tenant claim `{claim}` is {found}; configure the issuer to include it as \
             a string or an integer"
        ))
    }

    fn permissions_of(&self, claims: &Value) -> Permissions {
        let named = named_permissions(claims, self.audience.as_deref());
        common_permissions(named.unwrap_or(self.default_permissions), self.permissions)
    }
}

/// Returns the claim `name`, if it is a string that is not empty.
fn text_claim<'a>(claims: &'a Value, name: &str) -> Option<&'a str> {
    claims.get(name)?.as_str().filter(|text| !text.is_empty())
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

pub(super) fn parse_tenant(path: &str, name: Option<&str>) -> Result<Tenant, AccessFileError> {
    match name {
        Some("") => Err(invalid_value(&format!("{path}.tenant"), "a non-empty name", "none")),
        name => Ok(name.map(Tenant::new).unwrap_or_default()),
    }
}

pub(super) fn parse_permissions(
    path: &str,
    names: &[String],
) -> Result<Permissions, AccessFileError> {
    const EXPECTED: &str = "one or more of read, report, change, solve, metrics and admin";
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
