//! Who may do what. This is the one place that decides: `node` asks it about every session, `http` about the rest.

use std::fmt;
use std::sync::{Arc, LazyLock};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::SessionId;

/// Whose sessions they are. For one tenant the sessions of others do not exist.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Tenant(Arc<str>);

impl Tenant {
    pub fn new(name: &str) -> Self {
        Self(name.into())
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether it is that of callers who name none.
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

impl Default for Tenant {
    /// That of servers without access settings, and of keys that name none.
    fn default() -> Self {
        static DEFAULT: LazyLock<Tenant> = LazyLock::new(|| Tenant::new("default"));
        DEFAULT.clone()
    }
}

/// Something that a caller may be allowed to do.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum Permission {
    /// Follow sessions, read them, ask them, have them verified.
    Read,
    /// Change the costs of live sessions.
    Change,
    /// Open and end sessions, and read them.
    Solve,
    /// Read the figures of the node.
    Metrics,
    /// All of it, for the sessions of all tenants, and without limits.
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

/// A set of rights.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Permissions(u8);

impl Permissions {
    /// Whether everything that `others` allow is allowed.
    pub fn contains_all(self, other: Self) -> bool {
        Permission::ALL
            .into_iter()
            .all(|permission| self.contains(permission) || !other.contains(permission))
    }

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

/// Somebody who asks, as far as that decides what he gets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Caller {
    /// Requests are counted by it, within a tenant.
    pub name: Arc<str>,
    pub tenant: Tenant,
    pub permissions: Permissions,
    /// The one session that he may read, where it is not all of his tenant's.
    pub session_scope: Option<SessionId>,
}

impl Caller {
    /// Whoever asks a server that knows no keys.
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

    /// Whether there is such a session for this caller.
    pub fn can_access(&self, session: SessionId, tenant: &Tenant) -> bool {
        match self.session_scope {
            Some(scope) => scope == session && self.tenant == *tenant,
            None => self.can_access_all() || self.tenant == *tenant,
        }
    }

    /// Whether the sessions of all tenants are there for this caller.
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
                    "{permission} for {requested}"
                );
            }
            assert_eq!(Permission::from_name(permission.as_str()), Some(permission));
        }
        assert!(Permissions::default().is_empty());
    }

    #[test]
    fn session_is_visible_only_to_its_tenant_admins_and_signed_links() {
        let [session, other] = [1, 2].map(SessionId::from_random_bits);
        let (grid, heat) = (Tenant::new("grid"), Tenant::new("heat"));
        let reader = caller("grid", &[Permission::Read], None);
        assert!(reader.can_access(session, &grid) && !reader.can_access(session, &heat));
        let operator = caller("grid", &[Permission::Admin], None);
        assert!(operator.can_access(session, &grid) && operator.can_access(session, &heat));
        let link = caller("grid", &[Permission::Read], Some(session));
        assert!(
            link.can_access(session, &grid)
                && !link.can_access(other, &grid)
                && !link.can_access_all()
        );
        assert!(!link.can_access(session, &heat));
    }
}
