//! The claims of a token: the permissions that they name, and the values that an entry requires.

use std::collections::BTreeMap;

use serde_json::Value;
use weir_policy::access::{Permission, Permissions};

use super::claim_value::ClaimValue;
use super::{AccessFileError, invalid_value};

/// Prefix of a scope or role that names a permission, as in `weir:read`.
const PERMISSION_PREFIX: &str = "weir:";

/// The claims with a token's scopes. Each is a space-separated string, or an array.
const SCOPE_CLAIMS: [&str; 2] = ["scope", "scp"];

/// The claims with the roles of a token's subject, as Entra ID, Auth0 and Keycloak name them.
const ROLE_CLAIMS: [&str; 3] = ["roles", "permissions", "realm_access.roles"];

/// Returns the permissions that a token names, or `None` if no scope or role starts with `weir:`.
///
/// Roles say what the subject may do, and scopes what it has delegated to the client. A token that
/// names permissions in both therefore gets only those that they have in common.
pub(super) fn named_permissions(claims: &Value, audience: Option<&str>) -> Option<Permissions> {
    let scopes = SCOPE_CLAIMS.into_iter().flat_map(|name| texts(claims, name));

    // Keycloak lists the roles for every client. Those for other clients mean nothing here.
    let client_roles = audience.map(|audience| &claims["resource_access"][audience]);
    let client_roles = client_roles.into_iter().flat_map(|client| texts(client, "roles"));
    let roles = ROLE_CLAIMS.into_iter().flat_map(|name| texts(claims, name)).chain(client_roles);

    [parse_names(scopes), parse_names(roles)].into_iter().flatten().reduce(common_permissions)
}

/// Returns the permissions that both sets grant, including the implied ones.
pub(super) fn common_permissions(first: Permissions, second: Permissions) -> Permissions {
    let is_common = |permission: &_| first.contains(*permission) && second.contains(*permission);
    Permission::ALL.into_iter().filter(is_common).collect()
}

/// Parses the names that start with `weir:`, if there are any. An unknown one grants nothing.
fn parse_names<'c>(names: impl Iterator<Item = &'c str>) -> Option<Permissions> {
    let mut names = names.filter_map(|name| name.strip_prefix(PERMISSION_PREFIX)).peekable();
    names.peek()?;
    Some(names.filter_map(Permission::from_name).collect())
}

/// Returns the value of the claim `name`, or its items if it is an array.
///
/// A name with dots is a path into nested objects, unless the token has a claim with that very
/// name. The custom claims of Auth0 are URLs, for example.
pub(super) fn values<'c>(claims: &'c Value, name: &str) -> &'c [Value] {
    let nested = || name.split('.').try_fold(claims, |object, field| object.get(field));
    match claims.get(name).or_else(nested) {
        Some(Value::Array(items)) => items,
        Some(value) => std::slice::from_ref(value),
        None => &[],
    }
}

/// Returns the strings in the claim `name`. Scopes are split at spaces, but a role can contain them.
fn texts<'c>(claims: &'c Value, name: &str) -> Vec<&'c str> {
    let texts = values(claims, name).iter().filter_map(Value::as_str);
    if SCOPE_CLAIMS.contains(&name) {
        texts.flat_map(str::split_whitespace).collect()
    } else {
        texts.collect()
    }
}

/// The `required_claims` of an entry: for each claim, the values of which a token must have one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct RequiredClaims(BTreeMap<String, Vec<Value>>);

impl RequiredClaims {
    pub(super) fn parse(
        path: &str,
        raw: BTreeMap<String, ClaimValue>,
    ) -> Result<Self, AccessFileError> {
        // YAML would read Google's `sub`, a string of 21 digits, as a number.
        const EXPECTED: &str = "a string (with a number in quotes), a boolean, or a list of them";

        let mut required = BTreeMap::new();
        for (name, ClaimValue(value)) in raw {
            let accepted = value.as_array().cloned().unwrap_or_else(|| vec![value.clone()]);
            let is_comparable = |value: &Value| value.is_string() || value.is_boolean();
            if accepted.is_empty() || !accepted.iter().all(is_comparable) {
                let path = format!("{path}.required_claims.{name}");
                return Err(invalid_value(&path, EXPECTED, &value.to_string()));
            }
            required.insert(name, accepted);
        }
        Ok(Self(required))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the name of the first required claim that has none of its values in `claims`.
    pub(super) fn first_unmet(&self, claims: &Value) -> Option<&str> {
        let has_value = |name: &str, accepted: &Value| match accepted {
            Value::String(text) => texts(claims, name).contains(&text.as_str()),
            other => values(claims, name).contains(other),
        };
        let unmet = self
            .0
            .iter()
            .find(|(name, accepted)| !accepted.iter().any(|value| has_value(name, value)));
        unmet.map(|(name, _)| name.as_str())
    }

    /// Returns whether every token that meets `other` also meets these requirements.
    pub(super) fn follow_from(&self, other: &Self) -> bool {
        self.0.iter().all(|(name, accepted)| {
            let narrower = other.0.get(name);
            narrower.is_some_and(|values| values.iter().all(|value| accepted.contains(value)))
        })
    }
}
