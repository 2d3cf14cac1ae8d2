//! Loads the agent roster for `weir serve --agents`.

use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;

use weir_policy::roster::Roster;
use weir_protocol::agents::roster_from_json;

/// Reads the agent roster, a JSON file with the names and public keys of the agents that may report
/// entries of `b`. On failure, prints the error and returns exit code 2.
pub(crate) fn read_roster(path: &Path) -> Result<Arc<Roster>, ExitCode> {
    let text = weir_formats::text::read_file(path).map_err(|error| error.to_string());
    let roster =
        text.and_then(|text| roster_from_json(text.as_bytes()).map_err(|problem| problem.detail));
    roster.map(Arc::new).map_err(|error| {
        // The parser's messages are worded for HTTP requests.
        let error = error.replace("request body:", "top level:").replace("the body", "the file");
        errln!("weir: cannot load the agent roster {}: {error}", path.display());
        errln!(r#"hint: expected {{"agents": [{{"node_id": "NAME", "public_key": "64 hexadecimal digits"}}]}}"#);
        ExitCode::from(2)
    })
}
