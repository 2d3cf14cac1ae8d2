//! Authorization: tenants, permissions and callers.
//!
//! All access rules are defined here. `node` applies them to sessions, and `http` to everything
//! else.

use std::fmt;
use std::sync::{Arc, LazyLock};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::SessionId;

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

/// A kind of API access that can be granted to a caller: `read`, `change`, `solve`, `metrics` or
/// `admin`.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum Permission {
    /// Subscribe to, read, query and verify sessions.
    Read,
    /// Send updates to live sessions.
    Change,
    /// Create and delete sessions. Implies `read`.
    Solve,
    /// Read the server's metrics.
    Metrics,
    /// All permissions, for all tenants, without rate limits.
    Admin,
}

impl Permission {
    pub const ALL: [Self; 5] = [Self::Read, Self::Change, Self::Solve, Self::Metrics, Self::Admin];

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Read => "read",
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

/// The kinds of API access that a caller has been granted (read, change, solve, metrics, admin), as
/// a bit set.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Permissions(u8);

impl Permissions {
    /// Returns whether this set grants every permission that `other` grants.
    pub fn contains_all(self, other: Self) -> bool {
        Permission::ALL
            .into_iter()
            .all(|permission| self.contains(permission) || !other.contains(permission))
    }

    /// Returns whether the set grants `permission`. `Admin` implies all permissions, and `Solve`
    /// implies `Read`.
    pub fn contains(self, permission: Permission) -> bool {
        let implied = match permission {
            Permission::Read => Permission::Solve.bit(),
            _ => 0,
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
    /// The only session that the caller may access, or `None` for all sessions of the tenant.
    pub session_scope: Option<SessionId>,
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
            })
        });
        Arc::clone(&ANONYMOUS)
    }

    pub fn has_permission(&self, permission: Permission) -> bool {
        self.permissions.contains(permission)
    }

    /// Returns whether `session`, which belongs to `tenant`, is visible to this caller.
    pub fn can_access(&self, session: SessionId, tenant: &Tenant) -> bool {
        match self.session_scope {
            Some(scope) => scope == session && self.tenant == *tenant,
            None => self.can_access_all() || self.tenant == *tenant,
        }
    }

    /// Returns whether the sessions of all tenants are visible to this caller.
    pub fn can_access_all(&self) -> bool {
        self.session_scope.is_none() && self.has_permission(Permission::Admin)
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
        Caller { name: "a".into(), tenant: Tenant::new(tenant), permissions, session_scope }
    }

    #[test]
    fn admin_implies_all_permissions_and_solve_implies_read() {
        for permission in Permission::ALL {
            let holder = caller("grid", &[permission], None);
            for requested in Permission::ALL {
                let is_implied = (permission, requested) == (Permission::Solve, Permission::Read);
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
    fn session_is_visible_only_to_its_tenant_admins_and_signed_links() {
        let [session, other] = [1, 2].map(SessionId::from_random_bits);
        let grid = Tenant::new("grid");
        let heat = Tenant::new("heat");
        let reader = caller("grid", &[Permission::Read], None);
        assert!(reader.can_access(session, &grid));
        assert!(!reader.can_access(session, &heat));
        let operator = caller("grid", &[Permission::Admin], None);
        assert!(operator.can_access(session, &grid));
        assert!(operator.can_access(session, &heat));
        let link = caller("grid", &[Permission::Read], Some(session));
        assert!(
            link.can_access(session, &grid)
                && !link.can_access(other, &grid)
                && !link.can_access_all()
        );
        assert!(!link.can_access(session, &heat));
    }
}
