//! The Lua scripts, each of which Redis runs atomically. The files of this folder explain them.

use std::sync::LazyLock;

/// Defines a script that consists of the given files.
macro_rules! scripts {
    ($($name:ident: $($file:literal),+;)*) => {
        $(pub(super) static $name: LazyLock<String> =
            LazyLock::new(|| without_comments(concat!($(include_str!($file)),+)));)*
    };
}

scripts! {
    STATE: "session.lua", "state.lua";
    STAGE: "stage.lua";
    COMMIT: "session.lua", "commit.lua";
    CONFIRM: "session.lua", "confirm.lua";
    START_EPOCH: "session.lua", "earlier_writers.lua", "start_epoch.lua";
    READ_LOG: "session.lua", "page.lua", "read_log.lua";
    READ_PAGE: "page.lua", "read_page.lua";
    STOP: "session.lua", "stop.lua";
    DELETE: "session.lua", "earlier_writers.lua", "delete.lua";
    NAME: "name.lua";
    ADD_MEMBER: "add_member.lua";
    CREATE_KEY: "create_key.lua";

    COUNT_STOP: "cluster/count_stop.lua";
    FORMAT: "cluster/format.lua";
    LEASES: "cluster/nodes.lua", "cluster/leases.lua";
    PRIMARY_MARKER: "cluster/primary_marker.lua";
    REQUIRE_FORMAT: "cluster/nodes.lua", "cluster/require_format.lua";
    SCAN: "cluster/scan.lua";
    SECRET: "cluster/secret.lua";
    WAIT_MARKER: "cluster/wait_marker.lua";

    APPEND_TO_FEED: "feeds/tenant.lua", "feeds/feed.lua", "feeds/append.lua";
    DELETE_FEED: "feeds/tenant.lua", "feeds/feed.lua", "feeds/delete.lua";
    HOLD_FEED: "feeds/tenant.lua", "feeds/feed.lua", "feeds/hold.lua";
    READ_FEED: "feeds/tenant.lua", "feeds/feed.lua", "feeds/read.lua";
    RELEASE_FEED: "feeds/tenant.lua", "feeds/feed.lua", "feeds/release.lua";
    RESTORE_FEED: "feeds/tenant.lua", "feeds/feed.lua", "feeds/restore.lua";
    STAGE_FEED: "feeds/stage.lua";
    LIST_FEEDS: "feeds/tenant.lua", "feeds/list.lua";
}

/// Removes the comments and the indentation, because each call sends its script, and Redis hashes it.
fn without_comments(source: &str) -> String {
    let lines = source.lines().map(str::trim);
    Vec::from_iter(lines.filter(|line| !line.is_empty() && !line.starts_with("--"))).join("\n")
}
