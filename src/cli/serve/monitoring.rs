//! The flags of `weir serve` for logs, alerts and traces.

use std::net::SocketAddr;
use std::process::ExitCode;

use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{ArgAction, Args, ValueEnum};
use rustix::system::uname;
use tracing::level_filters::LevelFilter;
use tracing_appender::non_blocking::WorkerGuard;
use weir_http::server::PathAlias;
use weir_telemetry::{Destination, LogFormat, LogWriter, TelemetryConfig, TraceExporter};

use crate::cli::secret_url;

#[derive(Debug, Args)]
#[command(next_help_heading = "Monitoring")]
pub(crate) struct MonitoringArguments {
    /// Least severe level to log to standard error
    #[arg(long, value_name = "LEVEL", default_value = "info", env = "WEIR_LOG_LEVEL", value_parser = level_parser())]
    log_level: LevelFilter,
    /// Format of the log; json is one object per line
    #[arg(long, value_name = "FORMAT", default_value = "text", env = "WEIR_LOG_FORMAT")]
    log_format: Format,
    /// Alertmanager to send error reports to, such as http://HOST:9093. Pass a URL with a user
    /// and password in WEIR_ALERTMANAGER
    #[arg(long, value_name = "URL", env = "WEIR_ALERTMANAGER", hide_env_values = true)]
    alertmanager: Option<String>,
    /// OpenTelemetry collector to send traces to, with OTLP over HTTP, such as http://HOST:4318.
    /// Pass a URL with a user and password in OTEL_EXPORTER_OTLP_ENDPOINT
    #[arg(long, value_name = "URL", env = "OTEL_EXPORTER_OTLP_ENDPOINT", hide_env_values = true)]
    otlp_endpoint: Option<String>,
    /// Whether to send traces, if there is a collector
    #[arg(long, value_name = "BOOL", default_value_t = true, env = "WEIR_TRACING", action = ArgAction::Set)]
    tracing: bool,
    /// Path at which the metrics are served, in addition to /metrics
    #[arg(long, value_name = "PATH", env = "WEIR_METRICS_PATH", value_parser = |path: &str| PathAlias::new(path, "/metrics"))]
    metrics_path: Option<PathAlias>,
    /// Path at which the health check is served, in addition to /health
    #[arg(long, value_name = "PATH", env = "WEIR_HEALTH_PATH", value_parser = |path: &str| PathAlias::new(path, "/health"))]
    health_path: Option<PathAlias>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Format {
    Text,
    Json,
}

fn level_parser() -> impl TypedValueParser<Value = LevelFilter> {
    PossibleValuesParser::new(["off", "error", "warn", "info", "debug", "trace"])
        .try_map(|name| name.parse::<LevelFilter>())
}

impl MonitoringArguments {
    /// Starts logging. The log is complete once the returned guard has been dropped.
    ///
    /// # Errors
    /// Prints the error and returns exit code 2 if a destination is invalid.
    pub(crate) fn start(&self) -> Result<(TelemetryConfig, WorkerGuard), ExitCode> {
        if let (Some(metrics), Some(health)) = (&self.metrics_path, &self.health_path)
            && metrics.alias == health.alias
        {
            errln!("weir: --metrics-path and --health-path are the same; change one of them");
            return Err(ExitCode::from(2));
        }

        let report = |error: String| {
            errln!("weir: {error}");
            ExitCode::from(2)
        };
        secret_url::check("--alertmanager", "WEIR_ALERTMANAGER", self.alertmanager.as_deref())
            .map_err(report)?;
        secret_url::check(
            "--otlp-endpoint",
            "OTEL_EXPORTER_OTLP_ENDPOINT",
            self.otlp_endpoint.as_deref(),
        )
        .map_err(report)?;
        let alertmanager = self.alertmanager().map_err(report)?;
        let traces = self.traces().map_err(report)?;

        let format = match self.log_format {
            Format::Text => LogFormat::Text,
            Format::Json => LogFormat::Json,
        };
        let (log, guard) = LogWriter::install(self.log_level, format);
        Ok((TelemetryConfig { log: Some(log), alertmanager, traces, ..Default::default() }, guard))
    }

    pub(crate) fn aliases(&self) -> Vec<PathAlias> {
        self.metrics_path.iter().chain(&self.health_path).cloned().collect()
    }

    /// Returns whether tracing is on, so that a collector is expected.
    pub(crate) fn wants_traces(&self) -> bool {
        self.tracing
    }

    fn alertmanager(&self) -> Result<Option<Destination>, String> {
        let url = self.alertmanager.as_deref().filter(|url| !url.is_empty());
        url.map(|url| Destination::parse(url, "/api/v2/alerts")).transpose().map_err(|error| {
            format!(
                "invalid URL for --alertmanager: {error}\nhint: use a URL like http://HOST:9093"
            )
        })
    }

    /// Follows the OpenTelemetry specification of the `OTEL_*` variables.
    fn traces(&self) -> Result<Option<TraceExporter>, String> {
        const FULL_URL: &str = "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT";
        if !self.tracing
            || is_set_to("OTEL_SDK_DISABLED", "true")
            || is_set_to("OTEL_TRACES_EXPORTER", "none")
        {
            return Ok(None);
        }

        let (source, parsed) = match (variable(FULL_URL), self.otlp_endpoint.as_deref()) {
            (Some(url), _) => (FULL_URL, Destination::parse(&url, "")),
            (None, None | Some("")) => return Ok(None),
            (None, Some(url)) => (
                "--otlp-endpoint (OTEL_EXPORTER_OTLP_ENDPOINT)",
                Destination::parse(url, "/v1/traces"),
            ),
        };
        let destination = parsed.map_err(|error| {
            format!("invalid URL for {source}: {error}\nhint: use a URL like http://HOST:4318")
        })?;

        let protocol = variable("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL")
            .or_else(|| variable("OTEL_EXPORTER_OTLP_PROTOCOL"));
        if let Some(protocol) = protocol.filter(|name| name != "http/protobuf") {
            return Err(format!(
                "the OTLP protocol `{protocol}` is not supported\nhint: set \
                 OTEL_EXPORTER_OTLP_PROTOCOL=http/protobuf, and use the collector's port 4318"
            ));
        }

        let exporter = TraceExporter::new(destination, variable("OTEL_SERVICE_NAME"));
        exporter.map(Some).map_err(|error| format!("cannot export traces: {error}"))
    }
}

/// Returns the default name of the server. Where it can, this is the
/// address at which Prometheus would scrape it.
pub(crate) fn instance_name(advertised: Option<SocketAddr>, bound: SocketAddr) -> String {
    let address = advertised.unwrap_or(bound);
    if address.ip().is_unspecified() {
        format!("{}:{}", uname().nodename().to_string_lossy(), address.port())
    } else {
        address.to_string()
    }
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

fn is_set_to(name: &str, expected: &str) -> bool {
    variable(name).is_some_and(|value| value.eq_ignore_ascii_case(expected))
}
