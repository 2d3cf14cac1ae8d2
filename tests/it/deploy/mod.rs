//! Deployment: the `SolverWorkflow` file, its Kubernetes manifests, and the probes. The tests with
//! a container engine and a Kubernetes API server are in `tests/deploy/`.

mod kubernetes;
mod probes;
mod workflow;

use crate::support::deploy::WORKFLOW;

/// Returns the example workflow with the first occurrence of each text replaced.
#[track_caller]
fn edited(edits: &[(&str, &str)]) -> String {
    edits.iter().fold(WORKFLOW.to_owned(), |text, (old, new)| {
        assert!(text.contains(old), "{old}");
        text.replacen(old, new, 1)
    })
}
