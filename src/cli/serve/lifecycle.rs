//! The lifecycle of a server: it binds its address, opens the store, restores the sessions, serves until it
//! is stopped, and drains.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::pin::pin;
use std::process::ExitCode;
use std::sync::Arc;

use futures_util::future::{Either, select};
use weir_http::server::{HttpConfig, RunningServer, bind, listen, serve_on_socket};
use weir_http::standby;
use weir_node::{Node, RestoreSummary};
use weir_runtime::links::tls::TlsLinks;
use weir_runtime::tasks::race;
use weir_session::error::NodeError;
use weir_telemetry::TelemetryConfig;

use crate::cli::backup::restore_at_startup;
use crate::cli::note_debug_build;
use crate::cli::serve::persistence::{OpenError, wait_for_redis};
use crate::cli::serve::signals::{StopSignals, wait_for_parent_exit};
use crate::cli::serve::startup::Startup;

/// Binds the address, waits for the store, and then runs the node and its HTTP server.
pub(super) async fn serve(
    startup: &mut Startup<'_>,
    mut telemetry: TelemetryConfig,
) -> Result<(), ExitCode> {
    let arguments = startup.arguments;
    let address = startup.http.bind;
    let cannot_listen = |error: io::Error| report_listen_error(address, &error);
    let socket = bind(address).map_err(cannot_listen)?;
    let bound = socket.local_addr().ok().and_then(|bound| bound.as_socket()).unwrap_or(address);
    // Install the handlers before printing the startup line, so that no signal is missed.
    let mut signals = StopSignals::install()?;

    let links = Arc::new(TlsLinks::generate());
    let mut storage = loop {
        let waiting = match startup.open_storage(bound, links.key()) {
            Ok(storage) => break storage,
            Err(OpenError::Fatal) => return Err(ExitCode::from(2)),
            Err(OpenError::Unavailable { url, reason }) => wait_for_redis(url, reason),
        };

        let standby = pin!(standby::respond_during(&socket, startup.http.tls.clone(), waiting));
        let stopped = pin!(race(signals.receive(), wait_for_parent_exit(arguments.parent)));
        match select(standby, stopped).await {
            Either::Left((Ok(()), _)) => {}
            Either::Left((Err(error), _)) => return Err(cannot_listen(error)),
            Either::Right(_) => return Ok(()),
        }
    };

    if storage.as_mut().is_some_and(|storage| storage.cluster().is_some()) {
        // Listen now: other nodes consider a node dead if it holds a lease but refuses
        // connections.
        listen(&socket).map_err(cannot_listen)?;
        startup.http.links = Some(links);
    } else if startup.keys.is_some() {
        errln!("weir: --validators requires a shared Redis store; pass --store redis://HOST");
        return Err(ExitCode::from(2));
    }

    startup.configure_authentication(bound, storage.as_deref_mut())?;
    let advertised =
        storage.as_mut().and_then(|storage| Some(storage.cluster()?.advertised_address()));
    startup.configure_telemetry(&mut telemetry, advertised, bound)?;
    startup.warn_of_unmet_requirements(&telemetry);
    startup.log_limits();

    let node = startup.launch_node(bound, storage, telemetry);
    // The server starts first, so that it can respond to probes in the meantime.
    let backup = arguments.persistence.restore.as_deref();
    let restoring = pin!(node.while_restoring(load_sessions(&node, backup)));
    let server = serve_on_socket(socket, &startup.http, node.clone()).map_err(cannot_listen)?;
    serve_until_stopped(startup, &node, server, restoring, &mut signals).await
}

fn report_listen_error(address: SocketAddr, error: &io::Error) -> ExitCode {
    errln!("weir: cannot listen on {address}: {error}");
    errln!("hint: choose another address with --bind; --bind 127.0.0.1:0 picks a free port");
    ExitCode::from(2)
}

/// Announces the server once `restoring` has completed, and shuts it down at the first signal.
async fn serve_until_stopped(
    startup: &Startup<'_>,
    node: &Node,
    server: RunningServer,
    restoring: impl Future<Output = Result<(), ExitCode>> + Unpin,
    signals: &mut StopSignals,
) -> Result<(), ExitCode> {
    let restored = match select(restoring, pin!(signals.receive())).await {
        Either::Left((restored, _)) => Some(restored),
        Either::Right(_) => None,
    };

    if let Some(restored) = restored {
        restored?;
        print_banner(&server, &startup.http);
        for warning in node.store_warnings() {
            tracing::warn!(event = "configuration", "{warning}");
        }

        race(signals.receive(), wait_for_parent_exit(startup.arguments.parent)).await;
    }

    shut_down(server, signals).await
}

/// Restores the sessions of the store, and then those of the `backup` file.
async fn load_sessions(node: &Node, backup: Option<&Path>) -> Result<(), ExitCode> {
    report_restore(node.restore_stored().await)?;

    let Some(path) = backup else { return Ok(()) };
    restore_at_startup(node, path).await.map_err(|error| {
        errln!("weir: cannot restore {}: {error}", path.display());
        ExitCode::from(2)
    })
}

/// Logs the result of restoring the persisted sessions.
fn report_restore(result: Result<RestoreSummary, NodeError>) -> Result<(), ExitCode> {
    let RestoreSummary { restored, evicted, failed, truncated } = result.map_err(|error| {
        errln!("weir: {error}");
        ExitCode::FAILURE
    })?;

    let failed = failed.len();
    if restored + evicted + failed > 0 {
        // The log has the reason for each failure.
        tracing::info!(
            event = "store_loaded",
            "sessions restored: {restored}, unreadable (left in the store): {failed}"
        );
    }
    for session in truncated {
        tracing::warn!(
            event = "write_discarded",
            %session,
            "the last write of the session was incomplete and has been discarded"
        );
    }
    if evicted > 0 {
        tracing::info!(
            event = "store_loaded",
            "sessions left in the store, to be restored on demand: {evicted}"
        );
    }
    Ok(())
}

fn print_banner(server: &RunningServer, http: &HttpConfig) {
    let address = server.address;
    let scheme = if http.tls.is_some() { "https" } else { "http" };
    outln!("weir is listening on {scheme}://{address}");
    outln!("open that URL in a browser for the start page, or /status for the server's status");
    if http.authenticator.is_none() {
        outln!(
            "try: curl -N {scheme}://{address}/api/v1/solve-stream -H 'content-type: application/json' \
             -d '{{\"matrix\": [[4, 1], [1, 3]], \"vector\": [1, 2]}}'"
        );
    }
    note_debug_build();
}

/// Shuts the server down gracefully. A second signal ends the shutdown immediately with a failure
/// exit code.
async fn shut_down(server: RunningServer, signals: &mut StopSignals) -> Result<(), ExitCode> {
    tracing::info!(event = "signal", "draining; a second SIGTERM or SIGINT exits immediately");
    let drained = pin!(server.drain());
    let second_signal = pin!(signals.receive_second());
    match select(drained, second_signal).await {
        Either::Left((Ok(0), _)) => Ok(()),
        Either::Left((Ok(not_durable), _)) => {
            tracing::error!(
                event = "shutdown_failed",
                "the store failed during shutdown (sessions that lost their latest updates: \
                 {not_durable}); repair the store, then resend those updates"
            );
            Err(ExitCode::FAILURE)
        }
        Either::Left((Err(error), _)) => {
            tracing::error!(event = "shutdown_failed", "the server failed: {error}");
            Err(ExitCode::FAILURE)
        }
        Either::Right(_) => Err(ExitCode::FAILURE),
    }
}
