//! The two versions of weir that a simulated node can run.
//!
//! Both have today's code. They differ in their formats, so the previous one lacks the features of the
//! newest format. `.ci/run upgrade` runs the code of two real versions together.

use weir_policy::formats::{FORMATS, FormatRange};

/// The last format of the previous version.
const PREVIOUS_FORMAT: u8 = FORMATS.newest - 1;

pub(crate) const PREVIOUS_VERSION: FormatRange =
    FormatRange { oldest: PREVIOUS_FORMAT, newest: PREVIOUS_FORMAT };
/// The version that nodes are upgraded to.
pub(crate) const CURRENT_VERSION: FormatRange = FormatRange { oldest: PREVIOUS_FORMAT, ..FORMATS };
