//! The sections `limits` and `quotas`. Every field in them may be `off`, which is parsed as `None`.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use serde::Deserialize;
use serde::de::{self, Deserializer, Visitor};
use weir_policy::access::Tenant;
use weir_policy::quota::{Limit, Limits, Quota};
use weir_policy::tenant_quota::{QuotaTable, TenantQuotas};

use super::{AccessFileError, invalid_value, null_as_default};
use crate::values::byte_size::parse_bytes;
use crate::values::duration::parse_duration;

/// The range of the time window of a request quota.
const MIN_WINDOW: Duration = Duration::from_secs(1);
const MAX_WINDOW: Duration = Duration::from_secs(366 * 86_400);

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawLimits {
    user: RawLimit,
    address: RawAddressLimit,
    all: RawLimit,
}

/// The limit per IP address. It has no `streams`, because a stream requires authentication.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct RawAddressLimit {
    requests: Option<RawScalar>,
}

/// The limits on request rate and concurrent streams as written in `access.yaml`, before
/// validation. Absent fields keep their defaults.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawLimit {
    requests: Option<RawScalar>,
    streams: Option<RawScalar>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawQuotaTable {
    default: RawQuotas,
    #[serde(deserialize_with = "null_as_default")]
    tenants: BTreeMap<String, RawQuotas>,
}

/// A tenant's quotas as written in `access.yaml`. Absent fields keep their defaults.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct RawQuotas {
    sessions: Option<RawScalar>,
    memory: Option<RawScalar>,
    stored_bytes: Option<RawScalar>,
    uploads: Option<RawScalar>,
}

/// A YAML scalar as text. A custom visitor is needed because `off` may parse as a string or as a
/// boolean.
#[derive(Debug)]
struct RawScalar(String);

impl<'de> Deserialize<'de> for RawScalar {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct ScalarVisitor;
        impl Visitor<'_> for ScalarVisitor {
            type Value = RawScalar;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a number or `off`")
            }
            fn visit_str<E: de::Error>(self, text: &str) -> Result<RawScalar, E> {
                Ok(RawScalar(text.to_owned()))
            }
            fn visit_u64<E: de::Error>(self, number: u64) -> Result<RawScalar, E> {
                Ok(RawScalar(number.to_string()))
            }
            fn visit_i64<E: de::Error>(self, number: i64) -> Result<RawScalar, E> {
                Ok(RawScalar(number.to_string()))
            }
            fn visit_bool<E: de::Error>(self, is_on: bool) -> Result<RawScalar, E> {
                Ok(RawScalar(if is_on { "on" } else { "off" }.to_owned()))
            }
        }
        deserializer.deserialize_any(ScalarVisitor)
    }
}

impl RawLimits {
    pub(super) fn parse(self, default_user: Limit) -> Result<Limits, AccessFileError> {
        let defaults = Limits::default();
        let user = self.user.parse("limits.user", default_user)?;
        let address =
            parse_field(self.address.requests, "limits.address.requests", parse_request_limit)?;
        let all = self.all.parse("limits.all", defaults.all)?;
        Ok(Limits { user, address: address.unwrap_or(defaults.address), all })
    }
}

impl RawLimit {
    pub(super) fn parse(self, path: &str, defaults: Limit) -> Result<Limit, AccessFileError> {
        let requests =
            parse_field(self.requests, &format!("{path}.requests"), parse_request_limit)?;
        let streams = parse_field(self.streams, &format!("{path}.streams"), parse_stream_limit)?;
        Ok(Limit {
            requests: requests.unwrap_or(defaults.requests),
            streams: streams.unwrap_or(defaults.streams),
        })
    }
}

impl RawQuotaTable {
    pub(super) fn parse(
        self,
        default_sessions: Option<u64>,
    ) -> Result<QuotaTable, AccessFileError> {
        let built_in = TenantQuotas { sessions: default_sessions, ..TenantQuotas::default() };
        let default = self.default.parse("quotas.default", built_in)?;

        let mut tenants = BTreeMap::new();
        for (name, quotas) in self.tenants {
            let quotas = quotas.parse(&format!("quotas.tenants.{name}"), default)?;
            tenants.insert(Tenant::new(&name), quotas);
        }
        Ok(QuotaTable { default, tenants })
    }
}

impl RawQuotas {
    fn parse(self, path: &str, defaults: TenantQuotas) -> Result<TenantQuotas, AccessFileError> {
        let path_of = |field: &str| format!("{path}.{field}");
        let sessions = parse_field(self.sessions, &path_of("sessions"), parse_count)?;
        let memory = parse_field(self.memory, &path_of("memory"), parse_size)?;
        let stored_bytes = parse_field(self.stored_bytes, &path_of("stored_bytes"), parse_size)?;
        let uploads = parse_field(self.uploads, &path_of("uploads"), parse_count)?;

        Ok(TenantQuotas {
            sessions: sessions.unwrap_or(defaults.sessions),
            memory_bytes: memory.unwrap_or(defaults.memory_bytes),
            stored_bytes: stored_bytes.unwrap_or(defaults.stored_bytes),
            uploads: uploads.unwrap_or(defaults.uploads),
        })
    }
}

/// Parses the field at `path`, if it is present.
fn parse_field<T>(
    field: Option<RawScalar>,
    path: &str,
    parse: fn(&str) -> Result<T, &'static str>,
) -> Result<Option<T>, AccessFileError> {
    let Some(RawScalar(text)) = field else { return Ok(None) };
    parse(&text).map(Some).map_err(|expected| invalid_value(path, expected, &text))
}

/// Parses a request quota such as `1000/1h`, or `off` for none.
///
/// # Errors
/// Returns a description of the expected form.
pub fn parse_request_limit(text: &str) -> Result<Option<Quota>, &'static str> {
    const EXPECTED: &str = "`off` or a number of requests per time window, such as 1000/1h";
    if text == "off" {
        return Ok(None);
    }
    parse_quota(text).map(Some).ok_or(EXPECTED)
}

/// Parses a number of concurrent streams, or `off` for no limit.
///
/// # Errors
/// Returns a description of the expected form.
pub fn parse_stream_limit(text: &str) -> Result<Option<u32>, &'static str> {
    if text == "off" {
        return Ok(None);
    }
    text.parse::<u32>().map(Some).map_err(|_| "`off` or a non-negative integer")
}

fn parse_count(text: &str) -> Result<Option<u64>, &'static str> {
    Ok(parse_stream_limit(text)?.map(u64::from))
}

fn parse_size(text: &str) -> Result<Option<u64>, &'static str> {
    if text == "off" {
        return Ok(None);
    }
    parse_bytes(text).map(Some).map_err(|_| "`off` or a size with a unit, such as 512MiB")
}

fn parse_quota(text: &str) -> Option<Quota> {
    let (requests, window) = text.split_once('/')?;
    let requests = requests.trim().parse().ok().filter(|requests| *requests > 0)?;
    let is_in_range = |window: &Duration| (MIN_WINDOW..=MAX_WINDOW).contains(window);
    let window = parse_duration(window.trim()).ok().filter(is_in_range)?;
    Some(Quota { requests, window })
}
