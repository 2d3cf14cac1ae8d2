//! A scenario file together with the seeded bug, if any, that the command line enables.

use std::path::{Path, PathBuf};

use weir_protocol::parse::spelling::closest;
use weir_runtime::seeded_bug::SeededBug;
use weir_simulation::checks::findings::Findings;
use weir_simulation::minimize::{MinimalCase, minimize};
use weir_simulation::runner::{self, RunOutcome};
use weir_simulation::scenario::Scenario;
use weir_simulation::scenario::error::InvalidScenario;
use weir_simulation::trace::details::Detail;

pub(crate) struct LoadedScenario {
    pub path: PathBuf,
    /// The YAML as it was written.
    pub text: String,
    pub scenario: Scenario,
    bug: Option<SeededBug>,
}

impl LoadedScenario {
    pub(crate) fn read(path: &Path, bug: Option<SeededBug>) -> Result<Self, String> {
        let text = weir_formats::text::read_file(path).map_err(|error| {
            format!("{}: {error}; pass a readable scenario file (YAML)", path.display())
        })?;
        Self::parse(path, text, bug)
    }

    /// Parses `text` as the contents of the file `path`.
    pub(crate) fn parse(path: &Path, text: String, bug: Option<SeededBug>) -> Result<Self, String> {
        let scenario = Scenario::from_yaml(&text).map_err(|InvalidScenario { line, error }| {
            format!("{}:{line}: {error}", path.display())
        })?;
        let scenario = scenario.with_base_dir(path.parent().unwrap_or(Path::new("")));
        Ok(Self { path: path.to_owned(), text, scenario, bug })
    }

    pub(crate) fn run(&self, seed: u64, detail: Detail) -> Result<RunOutcome, String> {
        self.run_variant(&self.scenario, seed, detail)
    }

    /// Runs a scenario that was derived from this one.
    pub(crate) fn run_variant(
        &self,
        scenario: &Scenario,
        seed: u64,
        detail: Detail,
    ) -> Result<RunOutcome, String> {
        runner::run_with_detail(scenario, seed, self.bug, detail)
            .map_err(|error| format!("{}: {error}", self.path.display()))
    }

    /// Returns `None` if the run does not fail again, as one that is not deterministic may not.
    pub(crate) fn minimize(&self, seed: u64) -> Result<Option<MinimalCase>, String> {
        minimize(&self.scenario, seed, self.bug).map_err(|error| error.to_string())
    }

    /// Returns a warning if the scenario's latencies suffer from coordinated omission.
    pub(crate) fn latency_warning(&self) -> Option<String> {
        let warning = "Closed-loop clients send nothing while they wait, so the availability \
                       and the percentiles understate an outage.";
        self.scenario.has_closed_loop().then(|| warning.to_owned())
    }

    /// Returns the reasons why the scenario itself may have caused the violations in `findings`.
    pub(crate) fn exceeded_tolerances(&self, findings: &Findings) -> Vec<String> {
        if findings.violations.is_empty() { vec![] } else { self.scenario.exceeded_tolerances() }
    }

    /// Returns the command that runs `seed`.
    pub(crate) fn command(&self, seed: u64) -> String {
        self.command_for(&self.path, seed)
    }

    pub(crate) fn command_for(&self, path: &Path, seed: u64) -> String {
        let bug = self.bug.map_or(String::new(), |bug| format!(" --bug {}", bug_name(bug)));
        format!("weir simulate {} --seed {seed}{bug}", path.display())
    }
}

/// Parses the value of `--bug`.
pub(crate) fn parse_bug(text: &str) -> Result<SeededBug, String> {
    if !cfg!(debug_assertions) {
        return Err(
            "a release build has no seeded bugs; use `cargo run` without `--release`".into()
        );
    }
    let names = SeededBug::ALL.map(bug_name);
    let position = names.iter().position(|name| name == text);
    position.map(|index| SeededBug::ALL[index]).ok_or_else(|| {
        match closest(text, &names.each_ref().map(String::as_str)) {
            Some(name) => format!("did you mean `{name}`?"),
            None => format!("expected one of {}", names.join(", ")),
        }
    })
}

/// Returns a name such as `drops_frames`.
fn bug_name(bug: SeededBug) -> String {
    let name = format!("{bug:?}");
    let words = name
        .chars()
        .flat_map(|letter| letter.is_uppercase().then_some('_').into_iter().chain([letter]));
    String::from_iter(words.skip(1)).to_lowercase()
}
