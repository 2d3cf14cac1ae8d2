//! `weir serve --workflow`: the fields of a workflow become the defaults of the flags, so that
//! flags and environment variables override them.

use std::path::{Path, PathBuf};

use clap::{Args, Command};

use crate::cli::workflow::{Agent, Requirement, Workflow};

#[derive(Debug, Args)]
#[command(next_help_heading = "Configuration file")]
pub(crate) struct WorkflowArguments {
    /// SolverWorkflow file
    ///
    /// Flags and environment variables override it; `weir workflow` explains it
    #[arg(long, value_name = "FILE.yaml", env = "WEIR_WORKFLOW")]
    workflow: Option<PathBuf>,
    /// The node group of the workflow that this node is a replica of [default: the first solver]
    #[arg(long, value_name = "NAME", env = "WEIR_WORKFLOW_AGENT", requires = "workflow")]
    workflow_agent: Option<String>,
}

/// A workflow, and the agent in it that this node runs as.
pub(crate) struct Assignment {
    pub workflow: Workflow,
    agent: Agent,
}

impl WorkflowArguments {
    /// Reads the workflow, if there is one. `serve` has the flags that it may set.
    ///
    /// # Errors
    /// Returns a message if the file is invalid or has no such agent.
    pub(crate) fn read(&self, serve: &Command) -> Result<Option<Assignment>, String> {
        let read = |path: &Path| {
            let workflow = Workflow::read(path, serve)?;
            let agent = workflow.agent(self.workflow_agent.as_deref())?.clone();
            Ok(Assignment { workflow, agent })
        };
        self.workflow.as_deref().map(read).transpose()
    }
}

impl Assignment {
    /// Returns `serve` with the workflow's values as the defaults of its flags.
    pub(crate) fn apply(&self, serve: Command) -> Command {
        let flags = self.workflow.flags.iter().chain(&self.agent.flags);
        flags.fold(serve, |serve, (flag, value)| {
            // The parser is built once per process.
            let value: &'static str = value.clone().leak();
            serve.mut_arg(flag.replace('-', "_"), |argument| argument.default_value(value))
        })
    }

    /// Logs a warning for each field that needs something that this node was not given.
    pub(crate) fn warn_of_unmet(&self, is_met: impl Fn(Requirement) -> bool) {
        for &(requirement, _) in
            self.workflow.requirements.iter().filter(|(requirement, _)| !is_met(*requirement))
        {
            let warning = self.workflow.describe_unmet(requirement).unwrap_or_default();
            tracing::warn!(event = "configuration", "{warning}");
        }
    }
}
