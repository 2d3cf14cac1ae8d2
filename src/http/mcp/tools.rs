//! The tools, one per file.

mod analyze;
mod delete;
mod list;
mod read;
mod solve;
mod update;
mod verify;

pub use list::list_page;

use crate::http::mcp::tool::Tool;

/// The order is stable, so that clients can cache the prompts that contain this list.
pub static TOOLS: [Tool; 7] =
    [solve::TOOL, verify::TOOL, analyze::TOOL, update::TOOL, read::TOOL, list::TOOL, delete::TOOL];
