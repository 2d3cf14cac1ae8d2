//! The entries of `x`, and the flows and other outputs, that a caller asks for.

use weir_node::Node;
use weir_policy::ids::SessionId;
use weir_protocol::problem::{Problem, ProblemKind};
use weir_session::error::NodeError;
use weir_session::query::{OutputsResult, Unknowns};
use weir_solver::{Id, NetworkError, OutputSelection};

use crate::tool::invalid_arguments;

pub(crate) const MAX_ENTRIES: usize = 100;
pub(crate) const MAX_OUTPUTS: usize = 50;

#[derive(Debug, Clone)]
pub(crate) struct Selection {
    pub unknowns: Unknowns,
    outputs: Vec<RequestedOutput>,
}

#[derive(Debug, Clone)]
struct RequestedOutput {
    id: Id,
    /// Its location in the arguments.
    pointer: String,
    /// For an item of `entries`, why it is not a label.
    label_error: Option<Box<NetworkError>>,
}

impl Selection {
    /// # Errors
    /// Fails for too many entries.
    pub(crate) fn new(entries: Option<Vec<Id>>) -> Result<Self, Problem> {
        let count = entries.as_ref().map_or(0, Vec::len);
        if count > MAX_ENTRIES {
            let detail = format!("entries: expected at most {MAX_ENTRIES} indices, found {count}");
            let hint = "read the session's resource to get all of x";
            return Err(invalid_arguments(detail).with_hint(hint));
        }
        let ids = entries.filter(|ids| !ids.is_empty());
        Ok(Self { unknowns: Unknowns { ids, with_labels: true }, outputs: vec![] })
    }

    /// Adds the items of the argument `outputs`.
    ///
    /// # Errors
    /// Fails for too many outputs.
    pub(crate) fn with_outputs(mut self, names: Vec<String>) -> Result<Self, Problem> {
        for (index, name) in names.into_iter().enumerate() {
            let pointer = format!("/outputs/{index}");
            self.add_output(RequestedOutput { id: name.into(), pointer, label_error: None })?;
        }
        Ok(self)
    }

    fn add_output(&mut self, output: RequestedOutput) -> Result<(), Problem> {
        if self.outputs.len() == MAX_OUTPUTS {
            let expected = format!("at most {MAX_OUTPUTS} names that are not labels");
            return Err(Problem::at(ProblemKind::InvalidRequest, output.pointer, expected, "more"));
        }
        self.outputs.push(output);
        // The largest entries are only for a caller who asks for nothing.
        self.unknowns.ids.get_or_insert_default();
        Ok(())
    }

    /// Returns the selection in which each entry that is not a label of `session` is an output.
    ///
    /// # Errors
    /// Also fails for too many outputs.
    pub(crate) async fn resolve(&self, node: &Node, session: SessionId) -> Result<Self, Problem> {
        let mut resolved = self.clone();
        let mut ids = self.unknowns.ids.clone().unwrap_or_default();
        let has_names = ids.iter().any(|id| matches!(id, Id::Name(_)));
        if !has_names || node.status(session).await?.output_count() == 0 {
            return Ok(resolved);
        }

        // Each lookup reports the first entry that is not a label.
        let mut removed = 0;
        while let Err(error) = node.indices(session, &ids).await {
            let NodeError::Selection(error) = error else { return Err(error.into()) };
            let pointer = format!("/entries/{}", error.index + removed);
            let id = ids.remove(error.index);
            removed += 1;
            resolved.add_output(RequestedOutput { id, pointer, label_error: Some(error) })?;
        }
        resolved.unknowns.ids = Some(ids);
        Ok(resolved)
    }

    /// # Errors
    /// Fails if an index is not less than `unknowns`.
    pub(crate) fn check(&self, unknowns: usize) -> Result<(), Problem> {
        let mut ids = self.unknowns.ids.iter().flatten();
        let Some(index) = ids.find(|id| matches!(id, Id::Index(index) if *index >= unknowns))
        else {
            return Ok(());
        };
        let detail =
            format!("entries: expected zero-based indices less than {unknowns}, found {index}");
        Err(Problem::new(ProblemKind::UnknownIndex, detail))
    }

    /// Reads the selected outputs, if there are any.
    ///
    /// # Errors
    /// Points to the first unknown name.
    pub(crate) async fn read_outputs(
        &self,
        node: &Node,
        session: SessionId,
    ) -> Result<Option<OutputsResult>, Problem> {
        if self.outputs.is_empty() {
            return Ok(None);
        }
        let ids = self.outputs.iter().map(|output| output.id.clone()).collect();
        match node.reserved_outputs(session, OutputSelection::Listed(ids), None).await {
            Ok((result, _)) => Ok(Some(result)),
            Err(NodeError::Selection(error)) if error.is_unknown_name => {
                let output = &self.outputs[error.index];
                Err(output.unknown_name(*error))
            }
            Err(error) => Err(error.into()),
        }
    }
}

impl RequestedOutput {
    fn unknown_name(&self, mut error: NetworkError) -> Problem {
        if let Some(label_error) = &self.label_error {
            error.expected = format!("{} or {}", label_error.expected, error.expected);
            let similar = [&label_error.closest, &error.closest].into_iter().flatten().cloned();
            error.closest = similar.reduce(|label, output| format!("{label}` or `{output}"));
        }
        Problem::from_network_error(ProblemKind::UnknownName, self.pointer.clone(), &error)
    }
}
