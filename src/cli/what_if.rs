//! `weir what-if`: evaluates cases for a system from files, and prints the worst ones.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;
use indicatif::ProgressBar;
use weir_policy::ids::{SessionName, SystemVersion};
use weir_protocol::problem::Problem;
use weir_protocol::queries::what_if::{CaseLine, Screening, WhatIfLine, WhatIfRequest, WorstCases};
use weir_protocol::solve::SolveRequest;
use weir_protocol::values::printable::printable_lines;
use weir_runtime::clock::Clock;
use weir_runtime::system_files::read_system;
use weir_solver::advanced::LinearSystem;
use weir_solver::{CancelToken, Network, Options, OutputSelection, OutputValue, Report, WhatIf};

use crate::cli::network_files::NetworkArguments;
use crate::cli::solve::progress;
use crate::cli::text::{format_count, format_duration, plural, table};
use crate::cli::{OutputFormat, fail};

const EXIT_CODES: &str = "\
Exit codes:
  0  every case was evaluated, with or without violations
  1  a case is invalid or has no solution, or a limit in an unbalanced island cannot be checked
  2  an input file or an option is invalid, or the system itself has no solution

Examples:
  weir what-if scenarios/systems/case9241pegase.json
  weir what-if edges.csv --ground 0 --inject battery=1
  weir what-if A.mtx --cases cases.json --json";

/// Screen outages or other changes, and list the worst cases
///
/// By default, takes each edge out of service in turn (N-1 screening), and reports the limits that
/// are newly violated and the parts that are cut off. Shows a progress bar on a terminal. Screening
/// a DC power flow tells nothing about voltages.
#[derive(Debug, Args)]
#[command(after_long_help = EXIT_CODES)]
pub(crate) struct WhatIfArguments {
    /// The body of a request that creates a session (.json), an edge table (.csv), or a matrix file
    /// as for `weir solve`
    #[arg(value_name = "SYSTEM")]
    system: PathBuf,
    /// Right-hand side for a matrix file, or a table of injections for an edge table [default: as
    /// for `weir solve`]
    #[arg(value_name = "b.mtx")]
    b: Option<PathBuf>,
    /// JSON file with `cases` and `report`, as for the HTTP endpoint [default: each edge's outage]
    #[arg(long, value_name = "FILE")]
    cases: Option<PathBuf>,
    /// Number of cases to list
    #[arg(long, value_name = "COUNT", default_value_t = 10, conflicts_with = "json")]
    worst: usize,
    /// Print all results as NDJSON, as the HTTP endpoint does
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    network: NetworkArguments,
}

pub(crate) fn run(arguments: &WhatIfArguments) -> ExitCode {
    let format = OutputFormat::from_json_flag(arguments.json);
    screen(arguments, format).unwrap_or_else(|error| fail(format, &error))
}

fn screen(arguments: &WhatIfArguments, format: OutputFormat) -> Result<ExitCode, String> {
    let request = match &arguments.cases {
        Some(path) => read_json(path, WhatIfRequest::from_json)?,
        None => WhatIfRequest::each_edge(),
    };
    let (system, network) = arguments.read_system()?;
    if arguments.cases.is_none() && !network.as_ref().is_some_and(Network::has_edges) {
        return Err("the system has no edges to take out of service; pass --cases".to_owned());
    }
    if network.as_ref().is_some_and(lacks_ground) {
        let message = "no edge leads to ground; pass --ground NODE with an edge table, or use null \
                       as the end of an edge in JSON";
        return Err(message.to_owned());
    }

    let clock = Clock::system();
    let cancel = CancelToken::default();
    let start = clock.now();
    let (matrix, b) = system.into_parts();
    let is_unloaded = b.iter().all(|entry| *entry == 0.0);
    let what_if = WhatIf::new(matrix, b, network, &Options::default(), &cancel)
        .map_err(|error| format!("{error:#}"))?;
    let base = what_if.base(&OutputSelection::All).map_err(|error| format!("{error:#}"))?;
    let warnings = warnings(what_if.network(), &base, &request.report);
    let is_counted = request.report == Report::Limits && base.iter().any(has_limit);
    let is_zero = |output: &OutputValue| output.value.is_none_or(|value| value == 0.0);
    if is_counted && is_unloaded && arguments.cases.is_none() && base.iter().all(is_zero) {
        let message = "all injections are 0, so no outage can overload an edge; set them with \
                       --inject or in `vector`";
        return Err(message.to_owned());
    }

    let name = SessionName::new("local").expect("this name is valid");
    let mut screening =
        Screening::new(what_if.into(), request, name, SystemVersion::default(), u64::MAX)
            .map_err(describe)?;
    let mut worst = WorstCases::new(arguments.worst);
    evaluate_cases(&mut screening, &mut worst, format, &cancel)?;

    if format == OutputFormat::Text {
        let elapsed = format_duration(clock.now().since(start));
        Summary { screening: &screening, cases: &worst, is_counted }.print(&elapsed);
    }
    for warning in &warnings {
        errln!("warning: {warning}");
    }
    let is_unchecked = |output: &OutputValue| output.value.is_none() && has_limit(output);
    let has_unchecked_limit = is_counted && base.iter().any(is_unchecked);
    Ok(ExitCode::from(u8::from(screening.counts().failed > 0 || has_unchecked_limit)))
}

/// Evaluates all cases. Prints their results as JSON, or collects the `worst` ones for text output.
fn evaluate_cases(
    screening: &mut Screening,
    worst: &mut WorstCases,
    format: OutputFormat,
    cancel: &CancelToken,
) -> Result<(), String> {
    let started = screening.started().clone();
    // The bar hides itself unless standard error is a terminal.
    let bar = ProgressBar::new(started.cases as u64).with_style(progress::style());
    bar.set_message(plural(started.cases, "case"));

    let mut lines = vec![WhatIfLine::WhatIfStarted(started)];
    while !screening.is_ended() {
        lines.extend(screening.next_chunk(cancel).map_err(describe)?);
        let lines = std::mem::take(&mut lines);
        match format {
            OutputFormat::Text => worst.extend(lines),
            OutputFormat::Json => {
                let encoded = WhatIfLine::encode(&lines);
                let text = String::from_utf8_lossy(&encoded);
                let text = printable_lines(&text);
                match bar.suspend(|| std::io::stdout().write_all(text.as_bytes())) {
                    Ok(()) => {}
                    Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => break,
                    Err(error) => return Err(format!("cannot write to standard output: {error}")),
                }
            }
        }
        bar.set_position(screening.counts().cases as u64);
    }

    bar.finish_and_clear();
    Ok(())
}

/// Returns whether the network has edges, but none of them leads to the ground.
fn lacks_ground(network: &Network) -> bool {
    let edges = network.definition().edges;
    edges.is_some_and(|edges| edges.iter().all(|edge| edge.from.is_some() == edge.to.is_some()))
}

fn has_limit(output: &OutputValue) -> bool {
    output.min.is_some() || output.max.is_some()
}

/// Returns the reasons why the results can look safe although they show nothing.
fn warnings(network: &Network, base: &[OutputValue], report: &Report) -> Vec<String> {
    let mut warnings = vec![];
    if *report == Report::Limits && !base.iter().any(has_limit) {
        let warning = "no edge or output has a limit, so no violation can be found; set `limit`";
        warnings.push(warning.to_owned());
    }
    if network.b().is_some_and(|injection| injection.iter().all(|injected| *injected == 0.0)) {
        warnings.push("all injections are 0; set them with --inject or in `vector`".to_owned());
    }
    let mut undetermined = base.iter().filter(|output| output.value.is_none());
    if let Some(first) = undetermined.next() {
        warnings.push(format!(
            "the base case has an unbalanced island, so the limits of {} cannot be checked, such \
             as `{}`; connect or ground the island",
            plural(1 + undetermined.count(), "undetermined output"),
            first.name
        ));
    }
    warnings
}

impl WhatIfArguments {
    fn read_system(&self) -> Result<(LinearSystem, Option<Network>), String> {
        let path = &self.system;
        let is_table = self.network.is_table(path);
        let is_json =
            path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("json"));
        if !is_table && self.network.has_flags() {
            return Err("--ground and --inject require an edge table (.csv)".to_owned());
        }
        if self.b.is_some() && is_json {
            return Err("a JSON request takes no right-hand side file; omit it".to_owned());
        }

        if is_json {
            let prepared = read_json(path, |body| SolveRequest::from_json(body)?.assemble())?;
            return Ok((prepared.system, prepared.network));
        }
        if !is_table {
            let (system, _) =
                read_system(path, self.b.as_deref()).map_err(|error| error.to_string())?;
            return Ok((system, None));
        }
        let (table, network) =
            self.network.read(path, self.b.as_deref()).map_err(|error| error.to_string())?;
        errln!("note: {}: used the columns {}", path.display(), table.used_columns);
        Ok((network.system().expect("a table has edges"), Some(network)))
    }
}

fn read_json<T>(path: &Path, parse: fn(&[u8]) -> Result<T, Problem>) -> Result<T, String> {
    let body = weir_formats::text::read_file(path).map_err(|error| error.to_string());
    body.and_then(|body| parse(body.as_bytes()).map_err(describe))
        .map_err(|error| format!("{}: {error}", path.display()))
}

fn describe(Problem { detail, hint, .. }: Problem) -> String {
    hint.map_or_else(|| detail.clone(), |hint| format!("{detail}; {hint}"))
}

struct Summary<'a> {
    screening: &'a Screening,
    cases: &'a WorstCases,
    /// Whether violations were counted, which takes the `limits` report and a limit.
    is_counted: bool,
}

impl Summary<'_> {
    fn print(&self, elapsed: &str) {
        let counts = self.screening.counts();
        let [islands, failed] = [counts.with_islands, counts.failed].map(format_count);
        let violations = match counts.with_violations.filter(|_| self.is_counted) {
            Some(count) => format!("{} with new or worse violations", format_count(count)),
            None => "violations not counted".to_owned(),
        };
        let cases = plural(counts.cases, "case");
        outln!("{cases} in {elapsed}: {violations}, {islands} with islands, {failed} failed");
        if self.is_counted {
            let base_violations = self.screening.started().base_violations;
            outln!("{} without any case", plural(base_violations, "violation"));
        }

        if !self.cases.worst.is_empty() {
            let mut rows = table([
                "case",
                "output",
                "value",
                "before",
                "loading",
                "new",
                "worse",
                "remaining",
                "relieved",
                "islands",
                "imbalance",
            ]);
            rows.add_rows(self.cases.worst.iter().map(|case| self.row(case)));
            outln!("\n{}", rows.trim_fmt());
        }
        for error in &self.cases.errors {
            errln!("case {}: {}", error.index, describe(error.problem.clone()));
        }
    }

    fn row(&self, case: &CaseLine) -> [String; 11] {
        let imbalances = case.result.islands.iter().map(|island| island.imbalance);
        let first = case.result.values.first();
        let number = |value: Option<f64>| match value {
            Some(value) if value == 0.0 || (1e-2..1e6).contains(&value.abs()) => {
                format!("{value:.4}")
            }
            Some(value) => format!("{value:.3e}"),
            None => "-".to_owned(),
        };
        let counts = case.result.violation_counts;
        let count = |count| if self.is_counted { format_count(count) } else { "-".to_owned() };
        let loading =
            first.and_then(|output| output.loading).map(|share| format!("{:.1} %", 100.0 * share));

        [
            case.title(),
            first.map_or_else(|| "-".to_owned(), |output| output.name.clone()),
            number(first.and_then(|output| output.value)),
            number(first.and_then(|output| output.base)),
            loading.unwrap_or_else(|| "-".to_owned()),
            count(counts.new),
            count(counts.worse),
            count(counts.remaining),
            count(counts.relieved),
            format_count(case.result.island_count),
            number(imbalances.max_by(|a, b| a.abs().total_cmp(&b.abs()))),
        ]
    }
}
