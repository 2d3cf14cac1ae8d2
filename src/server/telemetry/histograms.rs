//! HDR histograms of the operations that have a latency target, and their comparison with it.
//! Values are nanoseconds, with three significant digits.

use std::io::Read;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use flate2::read::ZlibDecoder;
use hdrhistogram::Histogram;
use hdrhistogram::serialization::{Deserializer, Serializer, V2DeflateSerializer};
use serde::Serialize;
use weir_protocol::status::cluster::TimedOperation;
use weir_runtime::measurement::LatencySample;

const SIGNIFICANT_DIGITS: u8 = 3;
/// A longer latency is recorded as this one.
const MAX_NANOSECONDS: u128 = 1 << 60;
/// A decoded histogram that would raise the number of samples beyond this is rejected as corrupt.
const MAX_SAMPLES: u64 = 1 << 62;

/// The points of a percentile curve per power of ten, and the number of nines at which it ends.
const POINTS_PER_NINE: u32 = 20;
const NINES: u32 = 4;

/// One histogram per [`TimedOperation`]. Each grows with the logarithm of its largest value, to
/// about 300 kB.
#[derive(Debug, Clone, PartialEq)]
pub struct LatencyHistograms([Histogram<u64>; TimedOperation::ALL.len()]);

/// Why a histogram or a log of histograms cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HistogramError {
    #[error("a histogram is incomplete or corrupt")]
    Corrupt,
    #[error("a line is truncated, or is not in the HdrHistogram log format")]
    Syntax,
    #[error(
        "expected each histogram to be tagged with a side and an operation, such as \
         `client.cost_propagation`"
    )]
    UnknownTag,
}

/// The latency of one operation compared with its objectives. Times are in microseconds.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct LatencySummary {
    pub operation: TimedOperation,
    pub title: &'static str,
    pub target: f64,
    pub maximum: f64,
    pub sla_percent: f64,
    /// `None` if there are no samples.
    pub measured: Option<MeasuredLatency>,
}

#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct MeasuredLatency {
    pub count: u64,
    pub median: f64,
    pub p99: f64,
    pub slowest: f64,
    pub percent_within_maximum: f64,
    /// Whether the median is below the target.
    pub target: Verdict,
    /// Whether no sample exceeds the maximum.
    pub maximum: Verdict,
    /// Whether the required percentage of the samples is within the maximum.
    pub sla: Verdict,
    /// Percentiles from 0 to 99.99, each with its latency.
    pub curve: Vec<(f64, f64)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    Met,
    Missed,
    /// The samples meet an SLA, but are so few that it does not permit a single miss: fewer than 1,000
    /// for 99.9%.
    NotEnoughSamples,
}

impl Verdict {
    fn met_if(is_met: bool) -> Self {
        if is_met { Self::Met } else { Self::Missed }
    }
}

impl Default for LatencyHistograms {
    fn default() -> Self {
        Self(
            TimedOperation::ALL
                .map(|_| Histogram::new(SIGNIFICANT_DIGITS).expect("the precision is valid")),
        )
    }
}

impl FromIterator<LatencySample> for LatencyHistograms {
    fn from_iter<T: IntoIterator<Item = LatencySample>>(samples: T) -> Self {
        let mut histograms = Self::default();
        for sample in samples {
            histograms.record(sample);
        }
        histograms
    }
}

impl LatencyHistograms {
    pub fn record(&mut self, LatencySample { operation, elapsed, count }: LatencySample) {
        let nanoseconds = elapsed.as_nanos().min(MAX_NANOSECONDS) as u64;
        let recorded = self.0[operation as usize].record_n(nanoseconds, count);
        recorded.expect("the histogram grows as needed");
    }

    pub fn merge(&mut self, other: &Self) {
        for (own, other) in self.0.iter_mut().zip(&other.0) {
            own.add(other).expect("the histogram grows as needed");
        }
    }

    /// Returns each histogram that has samples, compressed and in Base64.
    pub fn encode(&self) -> impl Iterator<Item = (TimedOperation, String)> {
        self.nonempty().map(|(operation, histogram)| {
            let mut bytes = vec![];
            let written = V2DeflateSerializer::new().serialize(histogram, &mut bytes);
            written.expect("writing to memory cannot fail");
            (operation, STANDARD.encode(bytes))
        })
    }

    /// Adds the samples of a histogram from [`encode`](Self::encode).
    ///
    /// # Errors
    /// [`HistogramError::Corrupt`].
    pub fn merge_encoded(
        &mut self,
        operation: TimedOperation,
        text: &str,
    ) -> Result<(), HistogramError> {
        let bytes = STANDARD.decode(text).map_err(|_| HistogramError::Corrupt)?;
        let bytes = inflate(&bytes).ok_or(HistogramError::Corrupt)?;
        let decoded = Deserializer::new().deserialize::<u64, _>(&mut bytes.as_slice());
        let decoded = decoded.map_err(|_| HistogramError::Corrupt)?;
        if self.0[operation as usize].len() + decoded.len() > MAX_SAMPLES {
            return Err(HistogramError::Corrupt);
        }
        self.0[operation as usize].add(decoded).map_err(|_| HistogramError::Corrupt)
    }

    /// Compares each operation with its objectives, in the order of [`TimedOperation::ALL`].
    pub fn summarize(&self) -> [LatencySummary; TimedOperation::ALL.len()] {
        TimedOperation::ALL.map(|operation| {
            let histogram = &self.0[operation as usize];
            LatencySummary {
                operation,
                title: operation.title(),
                target: operation.target().as_secs_f64() * 1e6,
                maximum: operation.maximum().as_secs_f64() * 1e6,
                sla_percent: operation.sla_percent(),
                measured: (!histogram.is_empty()).then(|| measure(operation, histogram)),
            }
        })
    }

    pub fn is_empty(&self) -> bool {
        self.nonempty().next().is_none()
    }

    pub(crate) fn nonempty(&self) -> impl Iterator<Item = (TimedOperation, &Histogram<u64>)> {
        TimedOperation::ALL.into_iter().zip(&self.0).filter(|(_, histogram)| !histogram.is_empty())
    }
}

/// Decompresses a histogram, and checks the lengths and counts that the library would trust.
fn inflate(compressed: &[u8]) -> Option<Vec<u8>> {
    /// The bytes before the zlib stream.
    const PREFIX_BYTES: usize = 8;
    /// The decompressed header starts with the cookie of the V2 encoding, and the length of the counts.
    const HEADER_BYTES: usize = 40;
    const V2_COOKIE: [u8; 4] = [0x1c, 0x84, 0x93, 0x13];
    const MAX_BYTES: u64 = 1 << 20;
    /// A count or a run of zeros is a variable-length integer, which is then below 2⁴².
    const MAX_COUNT_BYTES: usize = 6;
    /// Set in every byte of such an integer but its last.
    const CONTINUATION_BIT: u8 = 0x80;

    let mut bytes = vec![];
    let stream = compressed.get(PREFIX_BYTES..)?;
    ZlibDecoder::new(stream).take(MAX_BYTES).read_to_end(&mut bytes).ok()?;

    let (header, counts) = bytes.split_at_checked(HEADER_BYTES)?;
    let declared_length = u32::from_be_bytes(header[4..8].try_into().ok()?);
    let are_counts_short = counts
        .split(|byte| byte & CONTINUATION_BIT == 0)
        .all(|leading_bytes| leading_bytes.len() < MAX_COUNT_BYTES);
    let is_valid =
        header[..4] == V2_COOKIE && declared_length as usize == counts.len() && are_counts_short;
    is_valid.then_some(bytes)
}

fn measure(operation: TimedOperation, histogram: &Histogram<u64>) -> MeasuredLatency {
    let microseconds_at = |percentile| histogram.value_at_percentile(percentile) as f64 / 1e3;
    let count = histogram.len();
    let median = microseconds_at(50.0);
    let within = histogram.count_between(0, operation.maximum().as_nanos() as u64);
    let percent_within_maximum = 100.0 * within as f64 / count as f64;
    let percentiles = (0..=NINES * POINTS_PER_NINE)
        .map(|step| 100.0 * (1.0 - 0.1_f64.powf(f64::from(step) / f64::from(POINTS_PER_NINE))));

    let required_count = (100.0 / (100.0 - operation.sla_percent())).round() as u64;
    let sla = match Verdict::met_if(percent_within_maximum >= operation.sla_percent()) {
        Verdict::Met if count < required_count => Verdict::NotEnoughSamples,
        verdict => verdict,
    };
    MeasuredLatency {
        count,
        median,
        p99: microseconds_at(99.0),
        slowest: microseconds_at(100.0),
        percent_within_maximum,
        target: Verdict::met_if(median < operation.target().as_secs_f64() * 1e6),
        maximum: Verdict::met_if(within == count),
        sla,
        curve: percentiles.map(|percentile| (percentile, microseconds_at(percentile))).collect(),
    }
}
