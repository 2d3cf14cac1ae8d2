//! The Kubernetes Secrets of a workflow. They are made from the files in a directory, so that
//! running the command again replaces no key.

use std::fs::{self, DirBuilder, File};
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;

use serde_json::{Value, json};
use weir_protocol::access_file::{AccessSettings, KeyHash};

use super::kubernetes::{object, workload_name};
use super::spec::Workflow;
use crate::cli::key::{add_key, generate_key};
use crate::cli::keygen::{
    io_error_at, load_or_create_validator, read_validators, with_path, write_validators,
};

/// Returns the Secrets, after creating the files that `directory` lacks.
///
/// # Errors
/// Returns a message if a file cannot be written or is invalid.
pub(crate) fn manifests(workflow: &Workflow, directory: &Path) -> Result<Vec<Value>, String> {
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(directory)
        .map_err(io_error_at(directory))?;
    let secret =
        |suffix, data: Value| object(workflow, "Secret", suffix, json!({"stringData": data}));
    let password = read_or_generate(&directory.join("redis-password"))?;
    let mut secrets = vec![secret("-redis", json!({"password": password}))];
    if !workflow.is_open {
        let access = directory.join("access.yaml");
        let is_new = !access.exists();
        api_key(&access, "admin", is_new)?;
        let metrics = api_key(&access, "metrics", is_new)?;
        let text = weir_formats::text::read_file(&access).map_err(io_error_at(&access))?;
        secrets.push(secret("-access", json!({"access.yaml": text})));
        secrets.push(secret("-metrics", json!({"key": metrics})));
    }
    if workflow.is_byzantine {
        secrets.push(secret("-validators", validator_files(workflow, directory)?));
    }
    Ok(secrets)
}

/// Returns the API key that has the permission `name`, and makes sure that the access file lists
/// it. Only a new key, or a file that `is_new`, gets an entry: any other may have been revoked.
fn api_key(access: &Path, name: &str, is_new: bool) -> Result<String, String> {
    let path = access.with_file_name(format!("{name}.key"));
    let text =
        if access.exists() { weir_formats::text::read_file(access) } else { Ok(String::new()) };
    let settings = AccessSettings::from_yaml(&text.map_err(io_error_at(access))?);
    let keys = settings.map_err(with_path(access))?.keys;
    let had_key = path.exists();
    if !had_key && keys.values().any(|entry| *entry.caller.name == *name) {
        let reason =
            format!("{name}.key is missing; to replace the key, remove the entry `{name}` here");
        return Err(with_path(access)(reason));
    }
    let key = read_or_generate(&path)?;
    if keys.contains_key(&KeyHash::from_key(&key)) {
        Ok(key)
    } else if is_new || !had_key {
        add_key(access, &key, name, name).map(|()| key)
    } else {
        Err(with_path(&path)("access.yaml lacks this key; delete the file to generate a new one"))
    }
}

/// Returns the contents of the validator list and of each pod's signing key, by file name.
fn validator_files(workflow: &Workflow, directory: &Path) -> Result<Value, String> {
    let mut files = Vec::from_iter(workflow.agents.iter().flat_map(|agent| {
        (0..agent.replicas).map(|index| format!("{}-{index}.key", workload_name(workflow, agent)))
    }));
    let load = |file: &String| {
        let path = directory.join(file);
        if !path.exists() {
            errln!("generating {}", path.display());
        }
        load_or_create_validator(&path)
    };
    let validators: Vec<_> = files.iter().map(load).collect::<Result<_, _>>()?;

    let list = directory.join("validators.json");
    let former = list.exists().then(|| read_validators(&list)).transpose()?;
    if let Some(former) = former.filter(|former| former.all() != validators) {
        let archive = directory.join(format!("validators-{:.8}.json", former.digest().to_string()));
        fs::copy(&list, &archive).map_err(io_error_at(&archive))?;
        errln!(
            "the validators have changed; verify earlier certificates with {}",
            archive.display()
        );
    }
    write_validators(&list, validators)?;

    files.push("validators.json".to_owned());
    let read = |file: String| {
        let path = directory.join(&file);
        Ok((file, weir_formats::text::read_file(&path).map_err(io_error_at(&path))?))
    };
    files.into_iter().map(read).collect()
}

/// Returns the secret in the file at `path`. If there is no file, generates one that only its owner
/// can read.
fn read_or_generate(path: &Path) -> Result<String, String> {
    if !path.exists() {
        errln!("generating {}", path.display());
        let file = File::options().write(true).create_new(true).mode(0o600).open(path);
        file.and_then(|mut file| writeln!(file, "{}", generate_key()))
            .map_err(io_error_at(path))?;
    }
    let line = weir_formats::text::read_file(path).map_err(io_error_at(path))?.trim().to_owned();
    // The password becomes part of a URL.
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "_-".contains(c);
    if !line.is_empty() && line.chars().all(is_allowed) {
        Ok(line)
    } else {
        Err(with_path(path)(
            "expected letters, digits, `_` and `-`; delete the file to generate a new one",
        ))
    }
}
