//! The flags of `weir serve` that set what a request gets if it does not choose.

use std::num::NonZeroU64;

use clap::{ArgAction, Args, ValueEnum, value_parser};
use weir_http::server::RequestDefaults;
use weir_policy::verification::{DEFAULT_PROBES, MAX_PROBES};
use weir_protocol::parse::Query;
use weir_protocol::solve::options::RequestOptions;
use weir_protocol::stream::format::StreamFormat;

#[derive(Debug, Args)]
#[command(next_help_heading = "Defaults for requests")]
pub(crate) struct DefaultArguments {
    /// Format of a stream whose request accepts either
    #[arg(long, value_name = "FORMAT", default_value = "ndjson", env = "WEIR_STREAM_FORMAT")]
    stream_format: Format,
    /// Compression of streams, for clients that accept it
    #[arg(long, value_name = "CODING", default_value = "gzip", env = "WEIR_COMPRESSION")]
    compression: Compression,
    /// Default of the option `tolerance`, against which solutions are also verified
    #[arg(long, value_name = "NUMBER", default_value = "1e-8", env = "WEIR_TOLERANCE", value_parser = parse_tolerance)]
    tolerance: f64,
    /// Default of the option `verification_enabled`
    #[arg(long, value_name = "BOOL", default_value_t = true, env = "WEIR_VERIFICATION", action = ArgAction::Set)]
    verification: bool,
    /// Default of the option `verification_interval`. Without it, checks run about every 100
    /// iterations, within 2% of a session's work
    #[arg(long, value_name = "ITERATIONS", env = "WEIR_VERIFICATION_INTERVAL", value_parser = |text: &str| text.parse::<NonZeroU64>().or(Err("expected a positive integer")))]
    verification_interval: Option<NonZeroU64>,
    /// Default of `probe_count` in a request for a verification
    #[arg(long, value_name = "COUNT", default_value_t = DEFAULT_PROBES as u8, env = "WEIR_PROBE_COUNT", value_parser = value_parser!(u8).range(1..=MAX_PROBES as i64))]
    probe_count: u8,
    /// Default of the option `auto_correction`
    #[arg(long, value_name = "BOOL", default_value_t = true, env = "WEIR_AUTO_CORRECTION", action = ArgAction::Set)]
    auto_correction: bool,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Format {
    Ndjson,
    Sse,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Compression {
    Gzip,
    None,
}

fn parse_tolerance(text: &str) -> Result<f64, String> {
    let options =
        RequestOptions::default().with_query(&Query(vec![("tolerance".into(), text.into())]));
    options.map(|options| options.solve.tolerance).map_err(|problem| {
        let expected = problem.errors.first().and_then(|error| error.expected.as_deref());
        format!("expected {}", expected.unwrap_or("a number"))
    })
}

impl DefaultArguments {
    pub(crate) fn request_defaults(&self) -> RequestDefaults {
        let mut options = RequestOptions::default();
        options.solve.tolerance = self.tolerance;
        options.solve.auto_correction = self.auto_correction;
        options.stream.verification_enabled = self.verification;
        options.stream.verification_interval = self.verification_interval;
        RequestDefaults {
            options,
            probe_count: self.probe_count.into(),
            stream_format: match self.stream_format {
                Format::Ndjson => StreamFormat::Ndjson,
                Format::Sse => StreamFormat::Sse,
            },
            compresses_streams: self.compression == Compression::Gzip,
        }
    }
}
