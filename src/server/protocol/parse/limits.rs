//! Limits that several kinds of request share.

/// Maximum number of edits in one update, and in total in an array of updates.
pub const MAX_EDITS: usize = 1 << 20;
/// Maximum length of `source_node`, `update_id` and `node_id`, in bytes. Sessions retain them.
pub const MAX_NAME_BYTES: usize = 128;
