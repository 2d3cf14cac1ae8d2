//! The tools, one per file.

mod alarms;
mod analyze;
mod delete;
mod list;
mod read;
mod sensitivities;
mod solve;
mod update;
mod verify;
mod what_if;

pub(crate) use list::list_page;

use crate::tool::Tool;

/// The order is stable, so that clients can cache the prompts that contain this list.
pub(crate) static TOOLS: [Tool; 10] = [
    solve::TOOL,
    verify::TOOL,
    analyze::TOOL,
    update::TOOL,
    read::TOOL,
    what_if::TOOL,
    sensitivities::TOOL,
    alarms::TOOL,
    list::TOOL,
    delete::TOOL,
];
