//! The order of the list of sessions, and its cursors.

use std::fmt;

use serde::{Deserialize, Serialize};
use weir_policy::ids::{SessionId, SessionName};

const ENDED_SUFFIX: &str = ":ended";

/// A position in the list of sessions. A session that ends between two pages may be on both.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ListPosition {
    pub has_ended: bool,
    pub name: SessionName,
    /// Orders the equal names of different tenants.
    pub session: SessionId,
}

impl ListPosition {
    /// A regular expression for the text of a position.
    pub const PATTERN: &str = "^[A-Za-z0-9][A-Za-z0-9_.-]{0,63}:[0-9a-f]{8}-[0-9a-f]{4}-8[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}(:ended)?$";

    pub fn parse(text: &str) -> Option<Self> {
        let without_suffix = text.strip_suffix(ENDED_SUFFIX);
        let (name, session) = without_suffix.unwrap_or(text).split_once(':')?;
        Some(Self {
            has_ended: without_suffix.is_some(),
            name: SessionName::new(name)?,
            session: session.parse().ok()?,
        })
    }
}

impl fmt::Display for ListPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let suffix = if self.has_ended { ENDED_SUFFIX } else { "" };
        write!(f, "{}:{}{suffix}", self.name, self.session)
    }
}
