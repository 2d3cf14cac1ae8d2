//! `list_sessions`: a short form of `GET /api/v1/sessions`.

use std::fmt::Write as _;

use futures_util::FutureExt;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_http::access::Access;
use weir_http::error::HttpProblem;
use weir_policy::access::Permission;
use weir_policy::ids::{SessionName, SystemVersion};
use weir_protocol::status::{ListPosition, ListedSession, SessionPage, SessionState};

use crate::output::Output;
use crate::schema;
use crate::tool::{Call, Effect, Outcome, Tool, invalid_arguments};

const PAGE_SIZE: usize = 40;

pub(crate) const TOOL: Tool = Tool {
    name: "list_sessions",
    title: "List sessions",
    description: "Lists the systems on the server, ordered by name, ended ones last.",
    permission: Permission::Read,
    is_rate_limited: true,
    effect: Effect::ReadOnly,
    input: schema::input::<Arguments>,
    output: schema::output::<Listing>,
    run: |call| run(call).boxed_local(),
};

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Arguments {
    /// The value of `next` in the previous page.
    after: Option<String>,
}

#[derive(Serialize, JsonSchema)]
struct Listing {
    sessions: Vec<Row>,
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
    /// Whether a node or the store did not respond, so that sessions may be missing.
    incomplete: bool,
}

#[derive(Serialize, JsonSchema)]
struct Row {
    #[schemars(with = "String")]
    session_id: SessionName,
    state: SessionState,
    #[serde(skip_serializing_if = "Option::is_none")]
    unknowns: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    system_version: Option<SystemVersion>,
}

pub(crate) async fn list_page(
    access: &Access,
    after: Option<&str>,
) -> Result<SessionPage, HttpProblem> {
    let invalid = || invalid_arguments("expected the cursor that the previous page returned");
    let after = after.map(|text| ListPosition::parse(text).ok_or_else(invalid)).transpose()?;
    Ok(access.node.list_page(after, PAGE_SIZE).await?)
}

async fn run(mut call: Call) -> Outcome {
    let Arguments { after } = call.parse()?;
    let page = list_page(&call.access, after.as_deref()).await?;
    let listing = Listing {
        sessions: page.sessions.iter().map(to_row).collect(),
        incomplete: page.store_unavailable || !page.unreachable_nodes.is_empty(),
        next: page.next,
    };
    Ok(Output::new(describe(&listing), &listing))
}

fn to_row(session: &ListedSession) -> Row {
    let (state, loaded) = match session {
        ListedSession::Loaded(status) => {
            (status.state, Some((status.unknowns, status.system_version)))
        }
        ListedSession::Stored(stored) => (stored.state, None),
    };
    let (unknowns, system_version) = loaded.unzip();
    Row { session_id: session.position().name, state, unknowns, system_version }
}

fn describe(Listing { sessions, next, incomplete }: &Listing) -> String {
    let mut text = format!("Sessions: {}", sessions.len());
    for Row { session_id, state, unknowns, system_version } in sessions {
        let _ = write!(text, "\n`{session_id}`: {}", format!("{state:?}").to_lowercase());
        if let Some((unknowns, SystemVersion(version))) = unknowns.zip(*system_version) {
            let _ = write!(text, ", {unknowns} unknowns, version {version}");
        }
    }
    if let Some(next) = next {
        let _ = write!(text, "\nThere are more. Call again with `after` set to {next}");
    }
    text + if *incomplete {
        "\nA part of the cluster did not respond, so sessions may be missing."
    } else {
        ""
    }
}
