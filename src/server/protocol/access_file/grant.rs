//! The tenant and permissions that a credential grants, and the caller that a token identifies.

use serde_json::Value;
use weir_policy::access::{Caller, Permission, Permissions, Tenant};

use super::{AccessFileError, invalid_value};

/// The tenant and permissions granted to the tokens of an issuer or introspection endpoint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Grant {
    tenant: Tenant,
    /// The claim that holds a token's tenant. If `None`, all tokens belong to `tenant`.
    tenant_claim: Option<String>,
    permissions: Permissions,
}

impl Grant {
    pub(super) fn parse(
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
    pub fn caller(&self, claims: &Value) -> Result<Caller, String> {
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
        Ok(Caller { name: name.into(), tenant, permissions, session_scope: None })
    }

    fn tenant_of(&self, claims: &Value) -> Result<Tenant, String> {
        let Some(claim) = &self.tenant_claim else { return Ok(self.tenant.clone()) };
        let Some(tenant) = text_claim(claims, claim) else {
            return Err(format!(
                "the token's tenant claim `{claim}` is missing or empty; configure the issuer to \
                 include it"
            ));
        };
        check_length(tenant)?;
        Ok(Tenant::new(tenant))
    }

    fn permissions_of(&self, claims: &Value) -> Permissions {
        let scopes = ["scope", "scp"].into_iter().flat_map(|claim| split_scopes(claims.get(claim)));
        let scopes: Vec<&str> = scopes.filter_map(|scope| scope.strip_prefix("weir:")).collect();
        let is_in_scope =
            |permission: &Permission| scopes.is_empty() || scopes.contains(&permission.as_str());
        let granted =
            Permission::ALL.into_iter().filter(|permission| self.permissions.contains(*permission));
        granted.filter(is_in_scope).collect()
    }
}

/// Returns the claim `name`, if it is a string that is not empty.
fn text_claim<'a>(claims: &'a Value, name: &str) -> Option<&'a str> {
    claims.get(name)?.as_str().filter(|text| !text.is_empty())
}

/// Splits a scope claim into scopes. The claim is a space-separated string or, with some issuers,
/// an array.
fn split_scopes(claim: Option<&Value>) -> Vec<&str> {
    match claim {
        Some(Value::String(text)) => text.split_whitespace().collect(),
        Some(Value::Array(items)) => {
            items.iter().filter_map(Value::as_str).flat_map(str::split_whitespace).collect()
        }
        _ => vec![],
    }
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
