//! `weir demo`: starts an in-process server, solves real systems through its HTTP API, and verifies
//! every result on the client side.

mod client;
mod live;
mod plot;
mod screen;
mod systems;

use std::net::{Ipv4Addr, SocketAddr};
use std::process::ExitCode;

use clap::Args;
use serde_json::Value;
use tokio::signal::unix::{SignalKind, signal};
use weir_http::server::{HttpConfig, RunningServer, serve};
use weir_node::Node;
use weir_policy::ids::NodeId;
use weir_protocol::request_encoder::json_request;
use weir_runtime::clock::Clock;
use weir_runtime::config::NodeConfig;
use weir_solver::advanced::LinearSystem;

use crate::cli::demo::client::{ClientError, SolveResponse, StreamSummary};
use crate::cli::demo::plot::ResidualPlot;
use crate::cli::demo::screen::Screen;
use crate::cli::demo::systems::{Grid, IEEE_118, PEGASE_9241};
use crate::cli::text::{format_count, format_duration};

const TOLERANCE: f64 = 1e-8;

/// Run a short end-to-end demo over HTTP
///
/// Starts an in-process server on a free port, solves two test power grids and a Poisson problem,
/// and keeps one grid solved through thousands of updates. Shows the matrix analysis and the
/// convergence, and recomputes each residual from the returned x. Exits with code 0 only if all
/// checks pass.
#[derive(Debug, Args)]
pub struct DemoArguments {
    /// Keep the server running afterward, for use from a browser or curl
    #[arg(long)]
    serve: bool,
    /// Grid points per side in the Poisson problem
    #[arg(long, value_name = "COUNT", default_value_t = 400, value_parser = clap::value_parser!(u16).range(2..=600))]
    side: u16,
}

/// An error that stops the demo before its checks are complete.
#[derive(Debug, thiserror::Error)]
enum DemoError {
    #[error("cannot listen on 127.0.0.1: {0}; check that the loopback interface is available")]
    Listen(std::io::Error),
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error(
        "the server rejected the request with status {status}: {problem}; please report this as a \
         bug"
    )]
    Rejected { status: u16, problem: Value },
    #[error("the server did not reject cg for an indefinite matrix; please report this as a bug")]
    NotRejected,
    #[error(transparent)]
    Gallery(#[from] weir_solver::gallery::GalleryError),
    #[error("the server failed: {0}; please report this as a bug")]
    Server(std::io::Error),
}

/// Runs the demo. Exits with code 0 if all checks pass, and 1 otherwise.
pub fn run(arguments: &DemoArguments) -> ExitCode {
    match actix::System::new().block_on(run_demo(arguments)) {
        Ok((_, 0)) => ExitCode::SUCCESS,
        Ok((passed, failed)) => {
            errln!(
                "error: {failed} of {} checks failed; please report this as a bug",
                passed + failed
            );
            ExitCode::FAILURE
        }
        Err(error) => {
            errln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn run_demo(arguments: &DemoArguments) -> Result<(u32, u32), DemoError> {
    let clock = Clock::system();
    let started = clock.now();
    let server = start_server()?;
    let base = format!("http://{}", server.address);
    let mut demo =
        Demo { url: format!("{base}/api/v1/solve-stream"), screen: Screen::new(&clock), clock };
    outln!("Started a server on {base}; everything below uses its HTTP API");
    demo.show_grid(&IEEE_118).await?;
    demo.show_grid(&PEGASE_9241).await?;
    demo.show_rejection(&PEGASE_9241).await?;
    demo.show_live(&PEGASE_9241, &base).await?;
    demo.show_poisson(usize::from(arguments.side)).await?;
    let (passed, failed) = demo.screen.tally();
    demo.screen.title(&match failed {
        0 => format!(
            "All {passed} checks passed in {}",
            format_duration(demo.clock.now().since(started))
        ),
        _ => format!("{failed} of {} checks FAILED", passed + failed),
    });
    if arguments.serve {
        // Install the handler before printing the Ctrl-C prompt, so that an immediate Ctrl-C is
        // caught.
        let interrupt = signal(SignalKind::interrupt());
        let mut interrupt = interrupt.map_err(DemoError::Server)?;
        print_usage(&server);
        interrupt.recv().await;
    } else {
        demo.screen.line("try it", "run `weir serve`, then:");
        outln!("{}", curl_command(&PEGASE_9241, "http://127.0.0.1:3000"));
    }
    server.drain().await.map_err(DemoError::Server)?;
    Ok((passed, failed))
}

fn start_server() -> Result<RunningServer, DemoError> {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let any_port = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let node = Node::launch(&NodeConfig::for_cores(cores), NodeId(0));
    serve(&HttpConfig::new(any_port, cores), node).map_err(DemoError::Listen)
}

fn print_usage(server: &RunningServer) {
    outln!("  Open http://{}/ in a browser, or send the same request with curl:", server.address);
    outln!("{}", curl_command(&PEGASE_9241, &format!("http://{}", server.address)));
    outln!("  Press Ctrl-C to stop.");
}

fn curl_command(grid: &Grid, base: &str) -> String {
    let file = format!("scenarios/systems/{}", grid.name);
    format!(
        "            curl -N -F matrix=@{file}.mtx -F vector=@{file}_b.mtx \\\n                 {base}/api/v1/solve-stream"
    )
}

/// State shared by the steps of the demo, each of which sends a request and checks the response.
struct Demo {
    url: String,
    screen: Screen,
    clock: Clock,
}

impl Demo {
    /// Uploads a bundled power grid's matrix and right-hand side to the demo's server, lets it
    /// choose the method, and checks the solution that it returns.
    async fn show_grid(&mut self, grid: &Grid) -> Result<(), DemoError> {
        self.screen.title(&format!("{}: B θ = P, voltage angles from injections", grid.title));
        let screen = &self.screen;
        let on_frame = |frame: &Value| print_frame(screen, frame);
        let form = grid.multipart_body(None);
        let response = client::solve(
            &self.clock,
            &self.url,
            &systems::multipart_content_type(),
            form,
            on_frame,
        )
        .await?;
        let stream = expect_stream(response)?;
        self.check_solution(&grid.system(), &stream);
        Ok(())
    }

    /// Requests conjugate gradients for a power grid with an indefinite matrix, and checks that the
    /// server rejects the request with status 422.
    async fn show_rejection(&mut self, grid: &Grid) -> Result<(), DemoError> {
        self.screen.title("The same grid with cg, which is unsuitable for it");
        let form = grid.multipart_body(Some(r#"{"method": "cg"}"#));
        let response =
            client::solve(&self.clock, &self.url, &systems::multipart_content_type(), form, |_| {})
                .await?;
        let SolveResponse::Rejected { status, problem } = response else {
            return Err(DemoError::NotRejected);
        };
        let detail = text(&problem["detail"]);
        self.screen.line("response", &format!("{status} {}", text(&problem["title"])));
        self.screen.line("reason", detail);
        let has_expected_type = text(&problem["type"]).ends_with("/unsuitable-method");
        self.screen.check(
            status == 422 && has_expected_type && detail.contains("positive definite"),
            "rejected before the first iteration, with the reason and an alternative method",
        );
        Ok(())
    }

    /// Sends a stream of updates of a power grid's injections (`b`) to a live session, and checks
    /// that each is applied exactly once and that the final `x` solves the updated system.
    async fn show_live(&mut self, grid: &Grid, base: &str) -> Result<(), DemoError> {
        self.screen.title(&format!(
            "The same grid in a live session: {} updates",
            format_count(live::UPDATE_COUNT)
        ));
        let result = live::run(&self.clock, base, grid).await?;
        self.screen.line(
            "result",
            &format!(
                "each update acknowledged with its version; {} in total, {} updates per second",
                format_duration(result.elapsed),
                format_count((live::UPDATE_COUNT as f64 / result.elapsed.as_secs_f64()) as usize)
            ),
        );
        self.screen.check(
            result.accepted == live::UPDATE_COUNT as u64 && result.version == result.accepted,
            &format!("{} updates applied exactly once", format_count(result.accepted as usize)),
        );
        let residual = systems::relative_residual(&result.system, &result.x);
        self.screen.check(
            result.converged && residual <= TOLERANCE,
            &format!(
                "‖b − A x‖ / ‖b‖ = {residual:.1e}, recomputed for version {}; solved {} after the \
                 last acknowledgement",
                format_count(result.version as usize),
                format_duration(result.settle_time)
            ),
        );
        Ok(())
    }

    /// Solves a Poisson problem on a `side` × `side` grid with CG, and plots the residual as it
    /// converges.
    async fn show_poisson(&mut self, side: usize) -> Result<(), DemoError> {
        let system = systems::poisson(side)?;
        let options = serde_json::json!({ "tolerance": TOLERANCE, "max_x_partial_entries": 0 });
        let body = json_request(&system, "cg", &options);
        self.screen.title(&format!(
            "Poisson problem on a {side} × {side} grid ({} of JSON), solved with cg and streamed",
            megabytes(body.len())
        ));
        let mut plot = ResidualPlot::new(TOLERANCE);
        let screen = &mut self.screen;
        let on_frame = |frame: &Value| match text(&frame["type"]) {
            "iteration_update" => {
                let residual = frame["relative_residual"].as_f64().unwrap_or(f64::NAN);
                plot.push(frame["iteration"].as_u64().unwrap_or(0), residual);
                screen.draw_live(&plot);
            }
            "session_opened" | "prepared" => print_frame(screen, frame),
            _ => {}
        };
        let response =
            client::solve(&self.clock, &self.url, "application/json", body, on_frame).await?;
        let stream = expect_stream(response)?;
        self.screen.draw_final(&plot);
        self.check_solution(&system, &stream);
        self.screen.check(
            plot.count() >= 10 && stream.complete,
            &format!(
                "{} intermediate states received; no gaps in the {} frames",
                plot.count(),
                format_count(stream.frames as usize)
            ),
        );
        Ok(())
    }

    fn check_solution(&mut self, system: &LinearSystem, stream: &StreamSummary) {
        let end = &stream.end;
        self.screen.line(
            "result",
            &format!(
                "{} after {}; first frame in {}, all {} entries of x in {}",
                text(&end["reason"]),
                pluralize(end["iterations"].as_u64().unwrap_or(0), "iteration"),
                format_duration(stream.first_line_latency),
                format_count(stream.x.len()),
                format_duration(stream.elapsed)
            ),
        );
        let reported = end["relative_residual"].as_f64().unwrap_or(f64::NAN);
        let residual = systems::relative_residual(system, &stream.x);
        self.screen.check(
            end["reason"] == "converged" && residual <= TOLERANCE,
            &format!(
                "‖b − A x‖ / ‖b‖ = {residual:.1e}, recomputed from the streamed x (the server \
                 reported {reported:.1e})"
            ),
        );
    }
}

fn expect_stream(response: SolveResponse) -> Result<StreamSummary, DemoError> {
    match response {
        SolveResponse::Stream(summary) => Ok(summary),
        SolveResponse::Rejected { status, problem } => Err(DemoError::Rejected { status, problem }),
    }
}

/// Prints the analysis, method choice, setup or method switch that `frame` reports.
fn print_frame(screen: &Screen, frame: &Value) {
    match text(&frame["type"]) {
        "session_opened" => {
            screen.line("analysis", &describe_analysis(&frame["analysis"]));
            let cg = frame["analysis"]["suitability"].as_array().into_iter().flatten();
            let cg = cg.into_iter().find(|suitability| suitability["method"] == "cg");
            if let Some(cg) = cg.filter(|cg| cg["verdict"] == "impossible") {
                screen.line("", &format!("cg is unsuitable: {}", text(&cg["reason"])));
            }
            let preconditioner = match text(&frame["preconditioner"]) {
                "" | "none" => String::new(),
                name => format!(" with {name}"),
            };
            screen.line("method", &format!("{}{preconditioner}", text(&frame["method"])));
            for reason in frame["reasons"].as_array().into_iter().flatten() {
                screen.line("reason", text(reason));
            }
        }
        "prepared" => screen.line("setup", text(&frame["description"])),
        "method_changed" => {
            screen.line(
                "switched",
                &format!(
                    "{} → {}: {}",
                    text(&frame["from"]),
                    text(&frame["to"]),
                    text(&frame["reason"])
                ),
            );
        }
        _ => {}
    }
}

/// Summarizes the size, symmetry and definiteness from the server's analysis.
fn describe_analysis(analysis: &Value) -> String {
    let definiteness = match text(&analysis["definiteness"]["kind"]) {
        "not_symmetric" => "not symmetric",
        "positive" => "symmetric positive definite",
        "negative" => "symmetric negative definite",
        "refuted_by_diagonal" | "refuted_by_minor" => "symmetric indefinite",
        _ => "symmetric",
    };
    let count = |value: &Value| format_count(value.as_u64().unwrap_or(0) as usize);
    format!(
        "{} unknowns, {} nonzeros, {definiteness}",
        count(&analysis["order"]),
        count(&analysis["nonzeros"])
    )
}

fn pluralize(count: u64, noun: &str) -> String {
    format!("{} {noun}{}", format_count(count as usize), if count == 1 { "" } else { "s" })
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or("")
}

fn megabytes(bytes: usize) -> String {
    format!("{:.1} MB", bytes as f64 / 1e6)
}
