//! The check for `WEIR_*` environment variables that `weir serve` does not read.
//!
//! The prefix is not the server's alone: scripts define variables such as `WEIR_VERSION`. An unknown
//! variable is therefore an error only if it looks like a setting, and otherwise a warning.

use clap::Command;
use weir_protocol::parse::spelling::closest;

const PREFIX: &str = "WEIR_";
const LIMIT_PREFIX: &str = "WEIR_MAX_";
/// The variables of `test_hooks`.
const TEST_PREFIX: &str = "WEIR_TEST_";
/// The only setting that has no flag.
const KEY: &str = "WEIR_KEY";
/// The variables that another command, a client or a benchmark reads.
const OF_OTHER_PROGRAMS: [&str; 4] = ["WEIR_URL", "WEIR_CACHE", "WEIR_PATCH", "WEIR_BIN"];
/// Endings with which other servers name such settings, as in `WEIR_ACCESS_FILE` or `WEIR_STORE_URL`.
const USUAL_SUFFIXES: [&str; 4] = ["_FILE", "_PATH", "_DIR", "_URL"];
/// Other names for [`KEY`] are one of these words, alone or after one of [`KEY_QUALIFIERS`], as in
/// `WEIR_TOKEN` or `WEIR_API_KEY`. Any other, such as `WEIR_REDIS_PASSWORD`, may be a script's own.
const KEY_SYNONYMS: [&str; 5] = ["KEY", "TOKEN", "SECRET", "PASSWORD", "AUTH"];
const KEY_QUALIFIERS: [&str; 6] = ["API", "AUTH", "ACCESS", "ADMIN", "BEARER", "SECRET"];

/// Logs a warning for each unknown variable. `serve` has the flags, which name the known ones.
///
/// # Errors
/// Returns a message for an unknown limit, or a misspelling of a variable that is not set. The
/// operator would believe it to be in force: with `WEIR_AGENT`, any agent could report.
pub(super) fn check(serve: &Command) -> Result<(), String> {
    let of_flags = serve.get_arguments().filter_map(|flag| flag.get_env()?.to_str());
    let settings: Vec<&str> = of_flags.chain([KEY]).collect();
    let names: Vec<String> = std::env::vars_os()
        .filter_map(|(name, _)| name.into_string().ok())
        .filter(|name| name.starts_with(PREFIX) && !name.starts_with(TEST_PREFIX))
        .collect();

    for name in &names {
        let is_known = settings.iter().chain(&OF_OTHER_PROGRAMS).any(|known| known == name);
        if is_known || is_service_link(name, &names) {
            continue;
        }
        let intended = suggest(name, &settings);
        let hint = match &intended {
            Some(intended) => format!("did you mean {intended}?"),
            None => "unset it, and see `weir serve --help` for the settings".to_owned(),
        };
        let message = format!("the environment variable {name} is not a setting; {hint}");
        let is_misspelled = intended.is_some_and(|intended| !names.contains(&intended));
        if is_misspelled || name.starts_with(LIMIT_PREFIX) {
            return Err(message);
        }
        tracing::warn!(event = "configuration", "{message}");
    }
    Ok(())
}

/// Returns whether Kubernetes has set `name`. For a service `weir-redis`, it sets
/// `WEIR_REDIS_SERVICE_HOST`, and others that start with `WEIR_REDIS_SERVICE_` or `WEIR_REDIS_PORT`.
fn is_service_link(name: &str, names: &[String]) -> bool {
    names
        .iter()
        .filter_map(|other| name.strip_prefix(other.strip_suffix("SERVICE_HOST")?))
        .any(|suffix| suffix.starts_with("SERVICE_") || suffix.starts_with("PORT"))
}

/// Returns the known variable of which `name` may be a misspelling.
fn suggest(name: &str, known: &[&str]) -> Option<String> {
    let shortened = USUAL_SUFFIXES.iter().find_map(|suffix| name.strip_suffix(suffix));
    if let Some(shortened) = shortened.filter(|shortened| known.contains(shortened)) {
        return Some(shortened.to_owned());
    }
    if is_synonym_of_key(name.trim_end_matches("_FILE")) {
        return Some(KEY.to_owned());
    }

    // With their common prefix, all short names would be close.
    let stem = |name: &str| name.trim_start_matches(PREFIX).to_ascii_lowercase();
    let stems: Vec<String> = known.iter().map(|name| stem(name)).collect();
    let stems: Vec<&str> = stems.iter().map(String::as_str).collect();
    closest(&stem(name), &stems).map(|stem| format!("{PREFIX}{}", stem.to_ascii_uppercase()))
}

fn is_synonym_of_key(name: &str) -> bool {
    let stem = name.trim_start_matches(PREFIX);
    let qualifier = KEY_SYNONYMS.iter().find_map(|word| stem.strip_suffix(word));
    qualifier
        .map(|qualifier| qualifier.trim_end_matches('_'))
        .is_some_and(|qualifier| qualifier.is_empty() || KEY_QUALIFIERS.contains(&qualifier))
}
