//! Request bodies: how much of one is taken, for how long it may keep us waiting, and what it claims
//! to be. All bodies together stay within one budget of memory.

use std::io::Read;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use actix_web::HttpRequest;
use actix_web::http::header::{CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, HeaderName};
use actix_web::web::{Bytes, Payload};
use futures_util::future::{Either, select};
use futures_util::{Stream, StreamExt};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::protocol::problem::{Problem, ProblemKind};
use crate::runtime::clock::Clock;

/// So much needs no room: small requests are served beside whatever fills the budget.
pub const ROOM_FREE_BYTES: usize = 32 << 10;

/// Room for a body before anything of it has come, and what has to come before there is room for all that is announced.
const FIRST_BYTES: usize = 8 << 10;
const EARNEST_BYTES: usize = 1 << 20;

/// As many bytes a second must come, within each idle limit: a trickle is ended, however fast it began.
const BYTES_PER_SECOND_MIN: f64 = 10_240.0;

/// Members of a gzip body for each KiB of it, and some for small ones: made of empty ones it would be all work and no
/// text.
const MEMBERS_PER_KIBIBYTE: usize = 2;
const MEMBERS_MIN: usize = 64;

/// What bodies may cost.
#[derive(Debug, Clone)]
pub struct BodyLimits {
    /// Of one body, as it arrives and as it inflates.
    pub bytes_max: usize,
    /// A body from which nothing arrives for this long is given up.
    pub idle_limit: Duration,
    /// KiB that all bodies together may hold.
    pub budget: Arc<Semaphore>,
    pub clock: Clock,
}

/// Counts what one body takes, or what else is read until it is whole, and holds its share of the budget.
#[derive(Debug)]
pub struct BodyMeter {
    limits: BodyLimits,
    taken: usize,
    share: Option<OwnedSemaphorePermit>,
    held_kibibytes: usize,
    /// For how long it has kept us waiting lately, and how much has come meanwhile.
    lately: (Duration, usize),
}

/// What a body claims to be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BodyKind {
    Json,
    /// JSON, one text a line.
    Lines,
    MatrixMarket,
    /// An archive of NumPy arrays.
    Numpy,
    Form,
}

impl BodyKind {
    /// What may describe a system.
    pub const OF_SYSTEMS: [Self; 4] = [Self::Json, Self::MatrixMarket, Self::Numpy, Self::Form];
    /// What may hold updates of costs.
    pub const OF_UPDATES: [Self; 3] = [Self::Json, Self::Lines, Self::Numpy];

    fn named(content_type: &str) -> Option<Self> {
        match content_type {
            "application/json" => Some(Self::Json),
            "application/x-ndjson" => Some(Self::Lines),
            "text/x-matrix-market" | "application/x-matrix-market" => Some(Self::MatrixMarket),
            "application/x-npz" => Some(Self::Numpy),
            "multipart/form-data" => Some(Self::Form),
            _ => None,
        }
    }

    fn hint(self) -> &'static str {
        match self {
            Self::Json => "application/json (may be gzip)",
            Self::Lines => "application/x-ndjson (one JSON text a line)",
            Self::MatrixMarket => "text/x-matrix-market (may be gzip)",
            Self::Numpy => "application/x-npz (arrays as `numpy.savez` writes them)",
            Self::Form => "multipart/form-data with the parts `matrix`, `vector` and `options`",
        }
    }
}

/// How a body is encoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BodyEncoding {
    Plain,
    Gzip,
}

impl BodyMeter {
    /// Meters a body that announces its length, if it does.
    ///
    /// # Errors
    /// 413 when it announces more than the limit.
    pub fn new(request: &HttpRequest, limits: &BodyLimits) -> Result<Self, Problem> {
        let announced = header(request, &CONTENT_LENGTH).and_then(|text| text.parse::<u64>().ok());
        if announced.is_some_and(|announced| announced > limits.bytes_max as u64) {
            return Err(too_large(limits.bytes_max));
        }
        Ok(Self::of_part(limits))
    }

    /// Meters something that is read in parts and announces nothing.
    pub fn of_part(limits: &BodyLimits) -> Self {
        let lately = (Duration::ZERO, 0);
        Self { limits: limits.clone(), taken: 0, share: None, held_kibibytes: 0, lately }
    }

    /// The next piece of a body; `None` at its end.
    ///
    /// # Errors
    /// 408 when nothing arrives, 413 beyond the limit, 503 beyond the budget, 400 when it breaks off.
    pub async fn next<E: std::fmt::Display>(
        &mut self,
        body: &mut (impl Stream<Item = Result<Bytes, E>> + Unpin),
    ) -> Result<Option<Bytes>, Problem> {
        let begun = self.limits.clock.now();
        let Some(piece) = within(&self.limits, body.next()).await? else { return Ok(None) };
        let waited = self.limits.clock.now().since(begun);
        let piece = piece.map_err(|error| {
            Problem::new(ProblemKind::MalformedBody, format!("the body broke off: {error}"))
        })?;
        self.note_arrived(piece.len(), waited)?;
        self.taken += piece.len();
        self.hold(self.taken)?;
        Ok(Some(piece))
    }

    /// Counts what has come after it was waited for so long. Time in which nobody read does not count.
    ///
    /// # Errors
    /// 408 when it comes too slowly.
    pub fn note_arrived(&mut self, bytes: usize, waited: Duration) -> Result<(), Problem> {
        let (waited_lately, arrived) = &mut self.lately;
        *waited_lately += waited;
        *arrived += bytes;
        if *waited_lately <= self.limits.idle_limit {
            return Ok(());
        }
        let is_slow = (*arrived as f64) < BYTES_PER_SECOND_MIN * waited_lately.as_secs_f64();
        self.lately = (Duration::ZERO, 0);
        if is_slow {
            let detail =
                format!("the body comes more slowly than {BYTES_PER_SECOND_MIN} bytes a second");
            return Err(Problem::new(ProblemKind::BodyTimeout, detail));
        }
        Ok(())
    }

    /// Holds room for so many bytes in all.
    ///
    /// # Errors
    /// 413 beyond the limit, 503 beyond the budget.
    pub fn hold(&mut self, bytes: usize) -> Result<(), Problem> {
        if bytes > self.limits.bytes_max {
            return Err(too_large(self.limits.bytes_max));
        }
        if bytes <= ROOM_FREE_BYTES {
            return Ok(());
        }
        let more = bytes.div_ceil(1_024).saturating_sub(self.held_kibibytes);
        let wanted = u32::try_from(more).unwrap_or(u32::MAX);
        let share =
            Arc::clone(&self.limits.budget).try_acquire_many_owned(wanted).map_err(|_| {
                let detail = "the bodies being read fill the memory set aside for them";
                Problem::new(ProblemKind::Busy, detail).with_retry_after(Duration::from_secs(2))
            })?;
        self.held_kibibytes += more;
        match &mut self.share {
            Some(held) => held.merge(share),
            None => self.share = Some(share),
        }
        Ok(())
    }

    /// The room that is held, for as long as what was read is there.
    pub fn into_share(self) -> Option<OwnedSemaphorePermit> {
        self.share
    }
}

/// Waits for a part of a body, but not for longer than the idle limit.
pub async fn within<T>(limits: &BodyLimits, part: impl Future<Output = T>) -> Result<T, Problem> {
    let (part, limit) = (pin!(part), pin!(limits.clock.sleep(limits.idle_limit)));
    match select(part, limit).await {
        Either::Left((arrived, _)) => Ok(arrived),
        Either::Right(_) => {
            let seconds = limits.idle_limit.as_secs_f64();
            let detail = format!("nothing of the body arrived for {seconds} s");
            Err(Problem::new(ProblemKind::BodyTimeout, detail))
        }
    }
}

/// Reads a whole body into memory.
///
/// # Errors
/// As [`BodyMeter::next`].
pub async fn read_whole(
    request: &HttpRequest,
    mut payload: Payload,
    meter: &mut BodyMeter,
) -> Result<Vec<u8>, Problem> {
    let announced: Option<usize> =
        header(request, &CONTENT_LENGTH).and_then(|text| text.parse().ok());
    let most = announced.unwrap_or(meter.limits.bytes_max);
    let mut whole = Vec::with_capacity(most.min(FIRST_BYTES));
    while let Some(piece) = meter.next(&mut payload).await? {
        if whole.len() + piece.len() > whole.capacity() {
            // What is promised alone takes no room; a vector that grows leaves as much behind as it becomes.
            let rest = most.saturating_sub(whole.len());
            let room = if whole.len() < EARNEST_BYTES { whole.len().min(rest) } else { rest };
            whole.reserve_exact(piece.len().max(room));
        }
        whole.extend_from_slice(&piece);
    }
    Ok(whole)
}

/// What the request's headers say its body is, one of the kinds that are `taken`.
///
/// # Errors
/// 415 for anything else.
pub fn kind_of(
    request: &HttpRequest,
    taken: &[BodyKind],
) -> Result<(BodyKind, BodyEncoding), Problem> {
    let unsupported = |detail: String| {
        let ways: Vec<&str> = taken.iter().map(|kind| kind.hint()).collect();
        Problem::new(ProblemKind::UnsupportedMediaType, detail)
            .with_way_out(format!("send {}", ways.join(", or ")))
    };
    let content_type = header(request, &CONTENT_TYPE).unwrap_or_default();
    let essence = content_type.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
    let kind = BodyKind::named(&essence).filter(|kind| taken.contains(kind)).ok_or_else(|| {
        let found = if essence.is_empty() {
            "no content type".to_owned()
        } else {
            format!("`{}`", essence.chars().take(60).collect::<String>())
        };
        unsupported(format!("{found} is not read here"))
    })?;
    let encoding =
        header(request, &CONTENT_ENCODING).unwrap_or_default().trim().to_ascii_lowercase();
    match (encoding.as_str(), kind) {
        ("" | "identity", _) => Ok((kind, BodyEncoding::Plain)),
        ("gzip" | "x-gzip", BodyKind::Json | BodyKind::MatrixMarket) => {
            Ok((kind, BodyEncoding::Gzip))
        }
        ("gzip" | "x-gzip", BodyKind::Form | BodyKind::Lines | BodyKind::Numpy) => {
            Err(unsupported("a body of this type is not read in compressed form".to_owned()))
        }
        (other, _) => {
            let shown: String = other.chars().take(40).collect();
            Err(unsupported(format!("the encoding `{shown}` is not read here")))
        }
    }
}

/// Inflates a gzip body of at most `bytes_max` bytes. Takes as long as the body is large.
///
/// # Errors
/// 413 beyond the limit, 400 where it is not gzip.
pub fn inflate(body: &[u8], bytes_max: usize) -> Result<Vec<u8>, Problem> {
    let malformed = |detail: String| Problem::new(ProblemKind::MalformedBody, detail);
    let members_max = MEMBERS_MIN + MEMBERS_PER_KIBIBYTE * (body.len() >> 10);
    let mut inflated = Vec::with_capacity(body.len().saturating_mul(3).min(bytes_max));
    let mut rest = body;
    for _ in 0..members_max {
        let room = (bytes_max - inflated.len()) as u64 + 1;
        let mut member = flate2::bufread::GzDecoder::new(rest).take(room);
        member
            .read_to_end(&mut inflated)
            .map_err(|error| malformed(format!("the body is not gzip: {error}")))?;
        if inflated.len() > bytes_max {
            return Err(too_large(bytes_max));
        }
        rest = member.into_inner().into_inner();
        if rest.is_empty() {
            return Ok(inflated);
        }
    }
    Err(malformed(format!("the body is made of more than {members_max} gzip members")))
}

fn header<'r>(request: &'r HttpRequest, name: &HeaderName) -> Option<&'r str> {
    request.headers().get(name)?.to_str().ok()
}

pub fn too_large(bytes_max: usize) -> Problem {
    let detail = format!(
        "this server takes bodies of at most {bytes_max} bytes, also when they are unpacked"
    );
    Problem::new(ProblemKind::BodyTooLarge, detail)
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    fn gzip(bytes: &[u8]) -> Vec<u8> {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::best());
        encoder.write_all(bytes).unwrap();
        encoder.finish().unwrap()
    }

    #[test]
    fn a_bomb_stops_at_the_limit() {
        let bomb = gzip(&vec![0; 10 << 20]);
        assert!(bomb.len() < 20_000);
        assert_eq!(inflate(&bomb, 1 << 20).unwrap_err().kind, ProblemKind::BodyTooLarge);
        assert_eq!(inflate(&bomb, 10 << 20).unwrap().len(), 10 << 20);
    }

    #[test]
    fn a_body_made_of_empty_members_is_not_read_to_its_end() {
        let many = gzip(b"").repeat(10_000);
        let problem = inflate(&many, 1 << 20).unwrap_err();
        assert_eq!(problem.kind, ProblemKind::MalformedBody);
        // As `cat` makes them of some files.
        let some = [gzip(b"1 "), gzip(b""), gzip(b"2")].concat();
        assert_eq!(inflate(&some, 100).unwrap(), b"1 2");
    }

    #[test]
    fn what_is_not_gzip_is_said_to_be_so() {
        assert_eq!(inflate(b"{}", 100).unwrap_err().kind, ProblemKind::MalformedBody);
    }
}
