//! `weir workflow`, and the `SolverWorkflow` configuration file.

mod document;
mod fields;
mod kubernetes;
mod quantity;
mod secrets;
mod spec;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Command};
use serde_json::Value;
pub(crate) use spec::{Agent, Requirement, Workflow};

use crate::cli::{OutputFormat, fail};

const EXAMPLES: &str = "\
Examples:
  weir workflow workflow.yaml
  weir serve --workflow workflow.yaml
  weir workflow workflow.yaml --secrets secrets | kubectl apply --server-side -f -
  weir workflow workflow.yaml --kubernetes | kubectl apply -f -";

/// Explain a configuration file, or convert it for Kubernetes
///
/// Exits with code 2, and reports the line, if a field is invalid or cannot be honored.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct WorkflowArguments {
    /// SolverWorkflow file
    #[arg(value_name = "FILE.yaml")]
    file: PathBuf,
    /// Print the Kubernetes manifests, which contain no secrets
    #[arg(long)]
    kubernetes: bool,
    /// Container image for the manifests
    #[arg(long, value_name = "NAME", default_value = concat!("weir:", env!("CARGO_PKG_VERSION")), requires = "kubernetes")]
    image: String,
    /// Print the Kubernetes Secrets that the manifests need. Keys and passwords are read from this
    /// directory, and generated there if they are missing
    #[arg(long, value_name = "DIRECTORY", conflicts_with = "kubernetes")]
    secrets: Option<PathBuf>,
}

/// Runs `weir workflow`. `serve` has the flags that a workflow may set.
pub(crate) fn run(arguments: &WorkflowArguments, serve: &Command) -> ExitCode {
    let output = Workflow::read(&arguments.file, serve).and_then(|workflow| {
        Ok(match &arguments.secrets {
            Some(directory) => to_yaml(&secrets::manifests(&workflow, directory)?),
            None if arguments.kubernetes => {
                to_yaml(&kubernetes::manifests(&workflow, &arguments.image))
            }
            None => explain(&workflow),
        })
    });
    match output {
        Ok(text) => {
            outln!("{}", text.trim_end());
            ExitCode::SUCCESS
        }
        Err(error) => fail(OutputFormat::Text, &error),
    }
}

fn explain(workflow: &Workflow) -> String {
    let lines = workflow.effects.iter().map(|(field, effect)| {
        format!(
            "{:>4}  {}: {}\n        {effect}\n",
            field.line,
            field.path,
            field.value.escape_debug()
        )
    });
    lines.collect()
}

fn to_yaml(objects: &[Value]) -> String {
    let documents = objects.iter().map(|object| {
        // Kubernetes cannot read a block of text that starts with a tab.
        let has_tab = object.to_string().contains("\\t");
        let options = serde_saphyr::ser_options! { prefer_block_scalars: !has_tab };
        serde_saphyr::to_string_with_options(object, options).expect("JSON is YAML")
    });
    Vec::from_iter(documents).join("---\n")
}
