//! `weir simulate --ui`: a local web page that plays a run, and repeats it with the faults that the
//! user adds.
//!
//! The server has no state. Each request has the whole scenario as YAML and an edit of its faults, and
//! the response has the edited YAML and the report of its run.

mod edit;
mod worker;

use std::io::IsTerminal;
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use actix_web::body::BoxBody;
use actix_web::dev::{ServiceRequest, ServiceResponse};
use actix_web::http::header::{CONTENT_SECURITY_POLICY, ContentType, HOST, ORIGIN};
use actix_web::middleware::{Next, from_fn};
use actix_web::web::{self, Data, Json, JsonConfig};
use actix_web::{App, HttpResponse, HttpServer};
use include_dir::{Dir, include_dir};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::sync::Semaphore;
use weir_simulation::faults::{FaultKind, FaultPlan};
use weir_simulation::scenario::Scenario;
use weir_simulation::system_plan::SystemPlan;

use self::edit::Edit;
use self::worker::Job;
pub(super) use self::worker::run as run_worker;
use crate::cli::note_debug_build;
use crate::cli::report::page;
use crate::cli::simulate::{LoadedScenario, SimulateArguments};

const MARKUP: &str = include_str!("../../../dashboards/report/workbench.html");
const SCRIPT: &str = include_str!("../../../dashboards/report/workbench.js");

static SHIPPED: [(&str, Dir); 8] = [
    ("cluster", include_dir!("$CARGO_MANIFEST_DIR/scenarios/cluster")),
    ("storms", include_dir!("$CARGO_MANIFEST_DIR/scenarios/storms")),
    ("store", include_dir!("$CARGO_MANIFEST_DIR/scenarios/store")),
    ("node", include_dir!("$CARGO_MANIFEST_DIR/scenarios/node")),
    ("sessions", include_dir!("$CARGO_MANIFEST_DIR/scenarios/sessions")),
    ("protocols", include_dir!("$CARGO_MANIFEST_DIR/scenarios/protocols")),
    ("randomized", include_dir!("$CARGO_MANIFEST_DIR/scenarios/randomized")),
    ("capacity", include_dir!("$CARGO_MANIFEST_DIR/scenarios/capacity")),
];
const DEFAULT_SCENARIO: &str = include_str!("../../../scenarios/cluster/swarm.yaml");

/// The name under which the page saves a scenario.
const FILE_NAME: &str = "scenario.yaml";
const MAX_REQUEST_BYTES: usize = 256 * 1024;

const POLICY: &str = "default-src 'none'; script-src 'unsafe-inline'; style-src 'unsafe-inline'; \
                      img-src data:; connect-src 'self'; base-uri 'none'; frame-ancestors 'none'";

struct Workbench {
    html: String,
    /// The path against which a scenario's relative paths are resolved.
    path: PathBuf,
    /// The matrix files of the scenario on the command line. No request may name any other.
    files: Vec<PathBuf>,
    cpu_seconds: u64,
    /// Admits one run at a time.
    turn: Semaphore,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RunRequest {
    scenario: String,
    /// Text, because a number in JavaScript has only 53 bits.
    seed: String,
    edit: Option<Edit>,
}

/// The scenario of a run, and how it can be edited.
#[derive(Serialize)]
struct Setup {
    scenario: String,
    /// The scenario's own faults, in the order of the YAML.
    faults: Vec<FaultPlan>,
    /// The kinds of fault that can be added.
    kinds: Vec<FaultKind>,
    storm_sessions: Vec<String>,
}

/// Serves the page until the process is interrupted.
pub(super) fn serve(arguments: &SimulateArguments) -> Result<(), String> {
    let workbench = Data::new(Workbench::new(arguments)?);
    let port = arguments.port.unwrap_or(0);
    let cannot_listen =
        |error| format!("cannot listen on 127.0.0.1:{port}: {error}; choose another --port");
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).map_err(cannot_listen)?;
    let url = format!("http://{}/", listener.local_addr().map_err(cannot_listen)?);

    let app = move || {
        App::new()
            .app_data(workbench.clone())
            .app_data(JsonConfig::default().limit(MAX_REQUEST_BYTES))
            .wrap(from_fn(reject_foreign_requests))
            .route("/", web::get().to(get_page))
            .route("/run", web::post().to(post_run))
    };
    actix::System::new().block_on(async {
        let server = HttpServer::new(app).workers(1).shutdown_timeout(0);
        let server = server.listen(listener).map_err(cannot_listen)?.run();

        outln!("The simulator is at {url} (press Ctrl-C to stop it).");
        note_debug_build();
        if std::io::stdout().is_terminal() {
            open_browser(&url);
        }
        server.await.map_err(|error| format!("the page's server failed: {error}"))
    })
}

/// Tries to show `url` in the user's browser. It is printed too, so a failure does not matter.
fn open_browser(url: &str) {
    let mut command = Command::new(if cfg!(target_os = "macos") { "open" } else { "xdg-open" });
    command.arg(url).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    let _ = command.spawn();
}

/// Rejects a request for another host name, as after DNS rebinding, and one from another site's page.
async fn reject_foreign_requests(
    request: ServiceRequest,
    next: Next<BoxBody>,
) -> actix_web::Result<ServiceResponse> {
    let headers = request.headers();
    let host = headers.get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    let name = host.rsplit_once(':').map_or(host, |(name, _port)| name);
    let is_own_origin =
        headers.get(ORIGIN).is_none_or(|origin| *origin == format!("http://{host}"));

    if matches!(name, "127.0.0.1" | "localhost") && is_own_origin {
        next.call(request).await
    } else {
        let message = "The simulator accepts only requests from its own page on 127.0.0.1.";
        Ok(request.into_response(HttpResponse::Forbidden().body(message)))
    }
}

async fn get_page(workbench: Data<Workbench>) -> HttpResponse {
    HttpResponse::Ok()
        .content_type(ContentType::html())
        .insert_header((CONTENT_SECURITY_POLICY, POLICY))
        .body(workbench.html.clone())
}

async fn post_run(workbench: Data<Workbench>, Json(request): Json<RunRequest>) -> HttpResponse {
    let Ok(_turn) = workbench.turn.try_acquire() else {
        return HttpResponse::TooManyRequests().body("Another run is in progress. Try again.");
    };

    let runner = workbench.clone();
    match web::block(move || runner.run(request)).await {
        Ok(Ok(response)) => HttpResponse::Ok().content_type(ContentType::json()).body(response),
        Ok(Err(message)) => HttpResponse::UnprocessableEntity().body(message),
        Err(error) => HttpResponse::InternalServerError().body(error.to_string()),
    }
}

impl Workbench {
    fn new(arguments: &SimulateArguments) -> Result<Self, String> {
        let loaded = match &arguments.scenario {
            Some(path) => LoadedScenario::read(path, None)?,
            None => LoadedScenario::parse(Path::new(FILE_NAME), DEFAULT_SCENARIO.to_owned(), None)?,
        };

        let start = json!({
            "scenario": loaded.text,
            "seed": arguments.seed.to_string(),
            "file_name": FILE_NAME,
            "shipped": shipped_scenarios(),
        });
        let script = format!("const start = {};\n{SCRIPT}", page::to_script(&start));
        Ok(Self {
            html: page::render(MARKUP, &script),
            path: loaded.path.with_file_name(FILE_NAME),
            files: matrix_files(&loaded.scenario).cloned().collect(),
            cpu_seconds: arguments.cpu_limit,
            turn: Semaphore::new(1),
        })
    }

    /// Returns JSON with the fields `setup` and `report`.
    fn run(&self, RunRequest { scenario, seed, edit }: RunRequest) -> Result<String, String> {
        let seed = seed
            .trim()
            .parse()
            .map_err(|_| format!("expected a seed from 0 to {}, found `{seed}`", u64::MAX))?;
        let text = match edit {
            Some(edit) => edit.apply(&scenario)?,
            None => scenario,
        };

        let LoadedScenario { text, scenario, .. } = LoadedScenario::parse(&self.path, text, None)?;
        if matrix_files(&scenario).any(|path| !self.files.contains(path)) {
            return Err("the page cannot name a matrix file; save the scenario, and run \
                        `weir simulate --ui FILE`"
                .to_owned());
        }

        let job = Job { path: self.path.clone(), text, seed, cpu_seconds: self.cpu_seconds };
        let report = job.run_in_child()?;

        let setup = json!(Setup {
            faults: scenario.faults.clone(),
            kinds: addable_kinds(&scenario),
            storm_sessions: scenario.sessions_open_to_storms(),
            scenario: job.text,
        });
        Ok(format!(r#"{{"setup":{setup},"report":{report}}}"#))
    }
}

fn matrix_files(scenario: &Scenario) -> impl Iterator<Item = &PathBuf> {
    scenario.sessions.iter().filter_map(|session| match &session.system {
        SystemPlan::File { path } => Some(path),
        _ => None,
    })
}

fn addable_kinds(scenario: &Scenario) -> Vec<FaultKind> {
    let accidental = FaultKind::applicable(scenario.nodes, scenario.node.store.is_some());
    let byzantine =
        FaultKind::BYZANTINE.into_iter().filter(|_| scenario.tolerates_byzantine_node());
    accidental.chain(byzantine).collect()
}

/// Returns the folder, the file name and the text of each shipped scenario.
fn shipped_scenarios() -> Vec<serde_json::Value> {
    let mut scenarios = vec![];
    for (folder, directory) in &SHIPPED {
        for file in directory.files() {
            let (name, text) = (file.path().file_stem(), file.contents_utf8());
            let name = name.map(|name| name.to_string_lossy());
            scenarios.push(json!({"folder": folder, "name": name, "text": text}));
        }
    }
    scenarios
}
