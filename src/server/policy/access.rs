//! Authorization: tenants, permissions and callers.
//!
//! All access rules are defined here. `node` applies them to sessions, and `http` to everything
//! else.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Arc, LazyLock};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::{SessionId, SessionName};

/// The owner of a set of sessions. A tenant cannot see the sessions of other tenants.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Tenant(Arc<str>);

impl Tenant {
    pub fn new(name: &str) -> Self {
        Self(name.into())
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

impl Default for Tenant {
    /// Returns the tenant used when authentication is disabled or an API key specifies no tenant.
    fn default() -> Self {
        static DEFAULT: LazyLock<Tenant> = LazyLock::new(|| Tenant::new("default"));
        DEFAULT.clone()
    }
}

/// A kind of API access that can be granted to a caller: `read`, `report`, `change`, `solve`,
/// `metrics` or `admin`.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum Permission {
    /// Subscribe to, read, query and verify sessions.
    Read,
    /// Send updates to live sessions. Implies `report`.
    Change,
    /// Create and delete sessions. Implies `read`.
    Solve,
    /// Read the server's metrics.
    Metrics,
    /// All permissions, for all tenants, without rate limits.
    Admin,
    /// Join live sessions as an agent, and send and withdraw reports.
    // The position of a variant is its bit in messages between nodes, so a new one comes last.
    Report,
}

impl Permission {
    pub const ALL: [Self; 6] =
        [Self::Read, Self::Report, Self::Change, Self::Solve, Self::Metrics, Self::Admin];

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Report => "report",
            Self::Change => "change",
            Self::Solve => "solve",
            Self::Metrics => "metrics",
            Self::Admin => "admin",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|permission| permission.as_str() == name)
    }

    fn bit(self) -> u8 {
        1 << self as u8
    }
}

impl fmt::Display for Permission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The kinds of API access that a caller has been granted, as a bit set.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Permissions(u8);

impl Permissions {
    /// Returns whether this set grants every permission that `other` grants.
    pub fn contains_all(self, other: Self) -> bool {
        Permission::ALL
            .into_iter()
            .all(|permission| self.contains(permission) || !other.contains(permission))
    }

    /// Returns whether the set grants `permission`. `Admin` implies all permissions, `Solve`
    /// implies `Read`, and `Change` implies `Report`.
    pub fn contains(self, permission: Permission) -> bool {
        let implied = match permission {
            Permission::Read => Permission::Solve.bit(),
            Permission::Report => Permission::Change.bit(),
            Permission::Change | Permission::Solve | Permission::Metrics | Permission::Admin => 0,
        };
        self.0 & (permission.bit() | Permission::Admin.bit() | implied) != 0
    }

    pub fn is_empty(self) -> bool {
        self.0 == 0
    }
}

impl FromIterator<Permission> for Permissions {
    fn from_iter<T: IntoIterator<Item = Permission>>(permissions: T) -> Self {
        Self(permissions.into_iter().fold(0, |bits, permission| bits | permission.bit()))
    }
}

/// The identity and permissions of the client behind a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Caller {
    /// User name, unique within the tenant. Per-user rate limits are keyed by it.
    pub name: Arc<str>,
    pub tenant: Tenant,
    pub permissions: Permissions,
    /// The session of the signed link that the caller has presented, if any. It can access no other.
    pub session_scope: Option<SessionId>,
    /// The names or internal IDs of the only sessions that the caller may access, or `None` for all
    /// sessions of the tenant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session_names: Option<BTreeSet<SessionName>>,
}

/// What a caller that is limited to given sessions may not do, because it reaches beyond them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum ScopeError {
    #[error("it can create a session only with one of their names as `session_id`")]
    Creation,
    #[error("it cannot use feeds, which all sessions of the tenant share")]
    Feeds,
    #[error("it cannot list or register agents' keys, which apply to all sessions of the tenant")]
    AgentKeys,
}

impl Caller {
    /// Returns the caller used when authentication is disabled. It has all permissions.
    pub fn anonymous() -> Arc<Self> {
        static ANONYMOUS: LazyLock<Arc<Caller>> = LazyLock::new(|| {
            Arc::new(Caller {
                name: "anonymous".into(),
                tenant: Tenant::default(),
                permissions: Permissions::from_iter([Permission::Admin]),
                session_scope: None,
                session_names: None,
            })
        });
        Arc::clone(&ANONYMOUS)
    }

    /// Returns the name of the caller's API key or token, unless authentication is disabled.
    pub fn key_name(&self) -> Option<&Arc<str>> {
        (*self != *Self::anonymous()).then_some(&self.name)
    }

    pub fn has_permission(&self, permission: Permission) -> bool {
        self.permissions.contains(permission)
    }

    /// Returns whether `session`, which has `name` in `tenant`, is visible to this caller. The name of
    /// an unnamed session is its internal ID.
    pub fn can_access(&self, session: SessionId, name: SessionName, tenant: &Tenant) -> bool {
        let is_in_scope = self.session_scope.is_none_or(|scope| scope == session);
        let is_listed = self
            .session_names
            .as_ref()
            .is_none_or(|names| names.contains(&name) || names.contains(&session.into()));
        is_in_scope && is_listed && self.can_access_tenant(tenant)
    }

    /// Returns whether any sessions of `tenant` can be visible to this caller.
    pub fn can_access_tenant(&self, tenant: &Tenant) -> bool {
        self.tenant == *tenant || self.can_access_all()
    }

    /// Returns whether the sessions of all tenants are visible to this caller.
    pub fn can_access_all(&self) -> bool {
        self.session_scope.is_none()
            && self.session_names.is_none()
            && self.has_permission(Permission::Admin)
    }

    /// Returns whether the caller's sessions, if it is limited to some, include one with `name`.
    pub fn can_create(&self, name: Option<SessionName>) -> bool {
        let names = self.session_names.as_ref();
        names.is_none_or(|names| name.is_some_and(|name| names.contains(&name)))
    }

    /// Returns whether the caller is limited to given sessions, or to reports as opposed to updates.
    pub fn is_limited(&self) -> bool {
        let only_reports =
            self.has_permission(Permission::Report) && !self.has_permission(Permission::Change);
        only_reports || self.session_names.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn caller(
        tenant: &str,
        permissions: &[Permission],
        session_scope: Option<SessionId>,
    ) -> Caller {
        let permissions = permissions.iter().copied().collect();
        let tenant = Tenant::new(tenant);
        Caller { name: "a".into(), tenant, permissions, session_scope, session_names: None }
    }

    #[test]
    fn admin_implies_all_permissions_solve_implies_read_and_change_implies_report() {
        for permission in Permission::ALL {
            let holder = caller("grid", &[permission], None);
            for requested in Permission::ALL {
                let is_implied = matches!(
                    (permission, requested),
                    (Permission::Solve, Permission::Read)
                        | (Permission::Change, Permission::Report)
                );
                let expected =
                    requested == permission || permission == Permission::Admin || is_implied;
                assert_eq!(
                    holder.has_permission(requested),
                    expected,
                    "granted {permission}, requested {requested}"
                );
            }
            assert_eq!(Permission::from_name(permission.as_str()), Some(permission));
        }
        assert!(Permissions::default().is_empty());
    }

    #[test]
    fn permissions_keep_the_bits_that_other_versions_read() {
        assert_eq!(Permission::ALL.map(Permission::bit), [1, 32, 2, 4, 8, 16]);
    }

    #[test]
    fn limited_caller_sees_only_the_listed_names_and_ids_of_its_tenant() {
        let [session, listed] = [1, 2].map(SessionId::from_random_bits);
        let [city, mill] = ["city", "mill"].map(|name| SessionName::new(name).unwrap());
        let grid = Tenant::new("grid");
        let session_names = Some([city, listed.into()].into());
        let limited = Caller { session_names, ..caller("grid", &[Permission::Admin], None) };

        assert!(limited.can_access(session, city, &grid));
        assert!(limited.can_access(listed, mill, &grid));
        assert!(!limited.can_access(session, mill, &grid));
        assert!(!limited.can_access(session, city, &Tenant::new("heat")));
        let creatable = [Some(city), Some(mill), None].map(|name| limited.can_create(name));
        assert_eq!(creatable, [true, false, false]);
    }

    #[test]
    fn session_is_visible_only_to_its_tenant_admins_and_signed_links() {
        let [session, other] = [1, 2].map(SessionId::from_random_bits);
        let grid = Tenant::new("grid");
        let heat = Tenant::new("heat");
        let reader = caller("grid", &[Permission::Read], None);
        assert!(reader.can_access(session, session.into(), &grid));
        assert!(!reader.can_access(session, session.into(), &heat));
        let operator = caller("grid", &[Permission::Admin], None);
        assert!(operator.can_access(session, session.into(), &grid));
        assert!(operator.can_access(session, session.into(), &heat));
        let link = caller("grid", &[Permission::Read], Some(session));
        assert!(
            link.can_access(session, session.into(), &grid)
                && !link.can_access(other, other.into(), &grid)
                && !link.can_access_all()
        );
        assert!(!link.can_access(session, session.into(), &heat));
    }
}
