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
pub enum Right {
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

impl Right {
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

    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|right| right.as_str() == name)
    }

    fn bit(self) -> u8 {
        1 << self as u8
    }
}

impl fmt::Display for Right {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// A set of rights.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rights(u8);

impl Rights {
    /// Whether everything that `others` allow is allowed.
    pub fn include(self, others: Self) -> bool {
        Right::ALL.into_iter().all(|right| self.contains(right) || !others.contains(right))
    }

    pub fn contains(self, right: Right) -> bool {
        let more = match right {
            Right::Read => Right::Solve.bit(),
            _ => 0,
        };
        self.0 & (right.bit() | Right::Admin.bit() | more) != 0
    }

    pub fn is_empty(self) -> bool {
        self.0 == 0
    }
}

impl FromIterator<Right> for Rights {
    fn from_iter<T: IntoIterator<Item = Right>>(rights: T) -> Self {
        Self(rights.into_iter().fold(0, |bits, right| bits | right.bit()))
    }
}

/// Somebody who asks, as far as that decides what he gets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Caller {
    /// Requests are counted by it, within a tenant.
    pub name: Arc<str>,
    pub tenant: Tenant,
    pub rights: Rights,
    /// The one session that he may read, where it is not all of his tenant's.
    pub only: Option<SessionId>,
}

impl Caller {
    /// Whoever asks a server that knows no keys.
    pub fn anybody() -> Arc<Self> {
        static ANYBODY: LazyLock<Arc<Caller>> = LazyLock::new(|| {
            Arc::new(Caller {
                name: "anybody".into(),
                tenant: Tenant::default(),
                rights: Rights::from_iter([Right::Admin]),
                only: None,
            })
        });
        Arc::clone(&ANYBODY)
    }

    pub fn may(&self, right: Right) -> bool {
        self.rights.contains(right)
    }

    /// Whether there is such a session for this caller.
    pub fn sees(&self, session: SessionId, tenant: &Tenant) -> bool {
        match self.only {
            Some(only) => only == session && self.tenant == *tenant,
            None => self.sees_all() || self.tenant == *tenant,
        }
    }

    /// Whether the sessions of all tenants are there for this caller.
    pub fn sees_all(&self) -> bool {
        self.only.is_none() && self.may(Right::Admin)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn caller(tenant: &str, rights: &[Right], only: Option<SessionId>) -> Caller {
        let rights = rights.iter().copied().collect();
        Caller { name: "a".into(), tenant: Tenant::new(tenant), rights, only }
    }

    #[test]
    fn to_operate_is_everything_and_who_solves_reads() {
        for right in Right::ALL {
            let holder = caller("grid", &[right], None);
            for asked in Right::ALL {
                let reads = (right, asked) == (Right::Solve, Right::Read);
                let expected = asked == right || right == Right::Admin || reads;
                assert_eq!(holder.may(asked), expected, "{right} for {asked}");
            }
            assert_eq!(Right::named(right.as_str()), Some(right));
        }
        assert!(Rights::default().is_empty());
    }

    #[test]
    fn sessions_are_there_for_their_tenant_for_operators_and_by_a_link_alone() {
        let [session, other] = [1, 2].map(SessionId::from_random_bits);
        let (grid, heat) = (Tenant::new("grid"), Tenant::new("heat"));
        let member = caller("grid", &[Right::Read], None);
        assert!(member.sees(session, &grid) && !member.sees(session, &heat));
        let operator = caller("grid", &[Right::Admin], None);
        assert!(operator.sees(session, &grid) && operator.sees(session, &heat));
        let link = caller("grid", &[Right::Read], Some(session));
        assert!(link.sees(session, &grid) && !link.sees(other, &grid) && !link.sees_all());
        assert!(!link.sees(session, &heat));
    }
}
