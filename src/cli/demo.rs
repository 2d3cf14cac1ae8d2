//! `weir demo`: starts a server in this process and uses it as a client would, over HTTP, on real systems;
//! believes nothing that it has not computed again itself.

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
use weir_solver::advanced::LinearSystem;

use crate::cli::demo::client::{ClientError, SolveResponse, StreamSummary};
use crate::cli::demo::plot::ResidualPlot;
use crate::cli::demo::screen::Screen;
use crate::cli::demo::systems::{Grid, IEEE_118, PEGASE_9241};
use crate::cli::text::{format_count, format_duration};
use crate::http::server::{HttpConfig, RunningServer, serve};
use crate::ids::NodeId;
use crate::node::Node;
use crate::protocol::request_encoder::json_request;
use crate::runtime::clock::Clock;
use crate::runtime::config::NodeConfig;

const TOLERANCE: f64 = 1e-8;

/// Show what weir does, end to end over HTTP, in a few seconds
///
/// Starts a server in this process on a free port, posts two real power grids and a Poisson problem to it,
/// keeps a grid solved while thousands of changes come in, shows what it finds out and how it converges, recomputes every residual from the x in the stream, and
/// ends with exit code 0 only if everything held.
#[derive(Debug, Args)]
pub struct DemoArguments {
    /// Stay up afterwards, for the page in a browser and for curl
    #[arg(long)]
    serve: bool,
    /// Side of the square on which the Poisson problem is solved
    #[arg(long, value_name = "COUNT", default_value_t = 400, value_parser = clap::value_parser!(u16).range(2..=600))]
    side: u16,
}

/// What stops the demo before its claims can be checked.
#[derive(Debug, thiserror::Error)]
enum DemoError {
    #[error("cannot listen on 127.0.0.1: {0}")]
    Listen(std::io::Error),
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error("refused with status {status}: {problem}")]
    Rejected { status: u16, problem: Value },
    #[error("cg was not refused on an indefinite matrix")]
    NotRejected,
    #[error(transparent)]
    Gallery(#[from] weir_solver::gallery::GalleryError),
    #[error("the server failed: {0}")]
    Server(std::io::Error),
}

/// Runs the demo: 0 when every claim held, 1 when one did not or nothing could be shown.
pub fn run(arguments: &DemoArguments) -> ExitCode {
    match actix::System::new().block_on(run_demo(arguments)) {
        Ok((_, 0)) => ExitCode::SUCCESS,
        Ok((passed, failed)) => {
            errln!("error: {failed} of {} claims did not hold", passed + failed);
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
    outln!("weir serves on {base}; everything below goes through that socket");
    demo.show_grid(&IEEE_118).await?;
    demo.show_grid(&PEGASE_9241).await?;
    demo.show_rejection(&PEGASE_9241).await?;
    demo.show_live(&PEGASE_9241, &base).await?;
    demo.show_poisson(usize::from(arguments.side)).await?;
    let (passed, failed) = demo.screen.tally();
    demo.screen.title(&match failed {
        0 => format!(
            "All {passed} claims held, in {}",
            format_duration(demo.clock.now().since(started))
        ),
        _ => format!("{failed} of {} claims did NOT hold", passed + failed),
    });
    if arguments.serve {
        // Before the invitation, so that whoever follows it is heard.
        let interrupt = signal(SignalKind::interrupt());
        let mut interrupt = interrupt.map_err(DemoError::Server)?;
        print_usage(&server);
        interrupt.recv().await;
    } else {
        demo.screen.line("yourself", "weir serve, and then:");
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
    outln!("  the page is http://{}/ and this does the same by hand:", server.address);
    outln!("{}", curl_command(&PEGASE_9241, &format!("http://{}", server.address)));
    outln!("  stop with ctrl-c");
}

fn curl_command(grid: &Grid, base: &str) -> String {
    let file = format!("scenarios/systems/{}", grid.name);
    format!(
        "            curl -N -F matrix=@{file}.mtx -F vector=@{file}_b.mtx \\\n                 {base}/api/v1/solve-stream"
    )
}

/// The demo's acts, each a request and what came of it.
struct Demo {
    url: String,
    screen: Screen,
    clock: Clock,
}

impl Demo {
    /// A shipped grid, uploaded as the files that it is; the server chooses the method.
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

    /// The same grid with a method that must not be used on it.
    async fn show_rejection(&mut self, grid: &Grid) -> Result<(), DemoError> {
        self.screen.title("The same grid, asking for cg, which it would lead astray");
        let form = grid.multipart_body(Some(r#"{"method": "cg"}"#));
        let response =
            client::solve(&self.clock, &self.url, &systems::multipart_content_type(), form, |_| {})
                .await?;
        let SolveResponse::Rejected { status, problem } = response else {
            return Err(DemoError::NotRejected);
        };
        let detail = text(&problem["detail"]);
        self.screen.line("answer", &format!("{status} {}", text(&problem["title"])));
        self.screen.line("because", detail);
        let has_expected_type = text(&problem["type"]).ends_with("/unsuitable-method");
        self.screen.check(
            status == 422 && has_expected_type && detail.contains("positive definite"),
            "refused before the first iteration, with the reason and what to use instead",
        );
        Ok(())
    }

    /// The grid kept solved while its injections change.
    async fn show_live(&mut self, grid: &Grid, base: &str) -> Result<(), DemoError> {
        self.screen
            .title(&format!("The same grid, live: {} changes", format_count(live::UPDATE_COUNT)));
        let result = live::run(&self.clock, base, grid).await?;
        self.screen.line(
            "answer",
            &format!(
                "each acknowledged with the version from which it counts, {} in all: {} a second",
                format_duration(result.elapsed),
                format_count((live::UPDATE_COUNT as f64 / result.elapsed.as_secs_f64()) as usize)
            ),
        );
        self.screen.check(
            result.accepted == live::UPDATE_COUNT as u64 && result.version == result.accepted,
            &format!("{} accepted, each once", format_count(result.accepted as usize)),
        );
        let residual = systems::relative_residual(&result.system, &result.x);
        self.screen.check(
            result.converged && residual <= TOLERANCE,
            &format!(
                "‖b − A x‖ / ‖b‖ = {residual:.1e} with the b of version {}, computed again; solved {} after the last acknowledgement",
                format_count(result.version as usize),
                format_duration(result.settle_time)
            ),
        );
        Ok(())
    }

    /// A large system that takes a few hundred iterations, watched while it converges.
    async fn show_poisson(&mut self, side: usize) -> Result<(), DemoError> {
        let system = systems::poisson(side)?;
        let options = serde_json::json!({ "tolerance": TOLERANCE, "max_x_partial_entries": 0 });
        let body = json_request(&system, "cg", &options);
        self.screen.title(&format!(
            "Poisson on {side} × {side}, {} of JSON, cg, live",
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
                "{} states shown on the way, each of the {} frames accounted for",
                plot.count(),
                format_count(stream.frames as usize)
            ),
        );
        Ok(())
    }

    fn check_solution(&mut self, system: &LinearSystem, stream: &StreamSummary) {
        let end = &stream.end;
        self.screen.line(
            "answer",
            &format!(
                "{} after {}; first line {} after the request, all {} numbers after {}",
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
                "‖b − A x‖ / ‖b‖ = {residual:.1e}, computed again from the x in the stream (the server said {reported:.1e})"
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

/// What a frame tells about the system and the method.
fn print_frame(screen: &Screen, frame: &Value) {
    match text(&frame["type"]) {
        "session_opened" => {
            screen.line("found", &describe_analysis(&frame["analysis"]));
            let cg = frame["analysis"]["suitability"].as_array().into_iter().flatten();
            let cg = cg.into_iter().find(|suitability| suitability["method"] == "cg");
            if let Some(cg) = cg.filter(|cg| cg["verdict"] == "impossible") {
                screen.line("", &format!("cg cannot solve it: {}", text(&cg["reason"])));
            }
            let preconditioner = match text(&frame["preconditioner"]) {
                "" | "none" => String::new(),
                name => format!(" with {name}"),
            };
            screen.line("chose", &format!("{}{preconditioner}", text(&frame["method"])));
            for reason in frame["reasons"].as_array().into_iter().flatten() {
                screen.line("because", text(reason));
            }
        }
        "prepared" => screen.line("set up", text(&frame["description"])),
        "method_changed" => {
            screen.line(
                "changed",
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

/// What the server's analysis says that decides about methods.
fn describe_analysis(analysis: &Value) -> String {
    let definiteness = match text(&analysis["definiteness"]["kind"]) {
        "not_symmetric" => "not symmetric",
        "positive" => "symmetric positive definite",
        "negative" => "symmetric negative definite",
        "refuted_by_diagonal" | "refuted_by_minor" => "symmetric, INDEFINITE",
        _ => "symmetric",
    };
    let count = |value: &Value| format_count(value.as_u64().unwrap_or(0) as usize);
    format!(
        "{} unknowns, {} entries, {definiteness}",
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
