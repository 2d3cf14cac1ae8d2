//! The Kubernetes Secrets of a workflow. They are made from the files in a directory, so that
//! running the command again replaces no key.

use std::fs::{self, DirBuilder, File};
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;

use serde_json::{Value, json};

use super::kubernetes::{object, workload_name};
use super::spec::Workflow;
use crate::cli::key::{add_key, generate_key};
use crate::cli::keygen::{io_error_at, load_or_create_validator, with_path, write_validators};
use crate::protocol::access_file::AccessSettings;

/// Returns the Secrets, after creating the files that `directory` lacks.
///
/// # Errors
/// Returns a message if a file cannot be written or is invalid.
pub fn manifests(workflow: &Workflow, directory: &Path) -> Result<Vec<Value>, String> {
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(directory)
        .map_err(io_error_at(directory))?;
    let secret =
        |suffix, data: Value| object(workflow, "Secret", suffix, json!({"stringData": data}));
    let password = read_or_create(&directory.join("redis-password"), || Ok(generate_key()))?;
    let mut secrets = vec![secret("-redis", json!({"password": password}))];
    if !workflow.is_open {
        let access = directory.join("access.yaml");
        let api_key = |name: &str| {
            read_or_create(&directory.join(format!("{name}.key")), || add_key(&access, name, name))
        };
        let (_, metrics) = (api_key("admin")?, api_key("metrics")?);
        let text = fs::read_to_string(&access).map_err(io_error_at(&access))?;
        AccessSettings::from_yaml(&text).map_err(with_path(&access))?;
        secrets.push(secret("-access", json!({"access.yaml": text})));
        secrets.push(secret("-metrics", json!({"key": metrics})));
    }
    if workflow.is_byzantine {
        secrets.push(secret("-validators", validator_files(workflow, directory)?));
    }
    Ok(secrets)
}

/// Returns the contents of the validator list and of each pod's signing key, by file name.
fn validator_files(workflow: &Workflow, directory: &Path) -> Result<Value, String> {
    let mut files = Vec::from_iter(workflow.agents.iter().flat_map(|agent| {
        (0..agent.replicas).map(|index| format!("{}-{index}.key", workload_name(workflow, agent)))
    }));
    let validators = files.iter().map(|file| load_or_create_validator(&directory.join(file)));
    write_validators(&directory.join("validators.json"), validators.collect::<Result<_, _>>()?)?;
    files.push("validators.json".to_owned());
    let read = |file: String| {
        let path = directory.join(&file);
        Ok((file, fs::read_to_string(&path).map_err(io_error_at(&path))?))
    };
    files.into_iter().map(read).collect()
}

/// Returns the line in the file at `path`. If there is no file, creates one that only its owner
/// can read.
fn read_or_create(
    path: &Path,
    create: impl FnOnce() -> Result<String, String>,
) -> Result<String, String> {
    if !path.exists() {
        let line = create()?;
        let file = File::options().write(true).create_new(true).mode(0o600).open(path);
        file.and_then(|mut file| writeln!(file, "{line}")).map_err(io_error_at(path))?;
    }
    let line = fs::read_to_string(path).map_err(io_error_at(path))?.trim().to_owned();
    // The password becomes part of a URL.
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "_-".contains(c);
    match !line.is_empty() && line.chars().all(is_allowed) {
        true => Ok(line),
        false => Err(with_path(path)(
            "expected letters, digits, `_` and `-`; delete the file to generate a new one",
        )),
    }
}
