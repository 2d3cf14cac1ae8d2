//! `access.yaml`: whose keys and tokens a server takes, and how much each may ask for.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use serde::de::{self, Deserializer, Visitor};
use serde::{Deserialize, Serialize};

use crate::policy::access::{Caller, Right, Rights, Tenant};
use crate::policy::quota::{Limit, Limits, Quota};
use crate::protocol::duration::parse_duration;

/// How every key begins.
pub const KEY_START: &str = "weir_";

/// BLAKE3 of a key. A key has 256 random bits, so that its hash gives nothing away.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct KeyHash([u8; 32]);

impl KeyHash {
    pub fn of(key: &str) -> Self {
        Self(*blake3::hash(key.as_bytes()).as_bytes())
    }
}

impl fmt::Display for KeyHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&blake3::Hash::from_bytes(self.0).to_hex())
    }
}

/// What a server knows of those who may use it.
#[derive(Debug, Clone, Default)]
pub struct AccessSettings {
    pub keys: BTreeMap<KeyHash, KeyHolder>,
    pub issuers: Vec<Issuer>,
    pub introspection: Option<Introspection>,
    pub limits: Limits,
}

/// Who has a key.
#[derive(Debug, Clone)]
pub struct KeyHolder {
    pub caller: Arc<Caller>,
    pub limit: Limit,
}

/// Somebody who signs tokens (OpenID Connect Discovery 1.0, RFC 8414).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Issuer {
    /// As tokens name it, and where its settings are found.
    pub url: String,
    /// Whom tokens must be for.
    pub audience: String,
    pub grant: Grant,
}

/// Where it can be asked who holds a token (RFC 7662).
#[derive(Clone, PartialEq, Eq)]
pub struct Introspection {
    pub url: String,
    pub client_id: String,
    pub client_secret: String,
    /// Whom tokens must be for, where they say so.
    pub audience: Option<String>,
    pub grant: Grant,
}

impl fmt::Debug for Introspection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Introspection").field("url", &self.url).finish_non_exhaustive()
    }
}

/// What the tokens of somebody are good for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Grant {
    tenant: Tenant,
    /// The member of a token that names its tenant, where they are not all of one.
    tenant_claim: Option<String>,
    rights: Rights,
}

/// Where a text is no such file.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AccessFault {
    #[error("{0}")]
    Form(String),
    #[error("{place}: expected {expected}, found {found}")]
    Value { place: String, expected: &'static str, found: String },
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FileText {
    #[serde(default, deserialize_with = "or_nothing")]
    keys: Vec<KeyText>,
    #[serde(default, deserialize_with = "or_nothing")]
    issuers: Vec<IssuerText>,
    introspection: Option<IntrospectionText>,
    #[serde(default, deserialize_with = "or_nothing")]
    limits: LimitsText,
}

/// What is named and left empty is as if it was absent.
fn or_nothing<'de, T, D>(deserializer: D) -> Result<T, D::Error>
where
    T: Deserialize<'de> + Default,
    D: Deserializer<'de>,
{
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct KeyText {
    name: String,
    tenant: Option<String>,
    permissions: Vec<String>,
    hash: String,
    #[serde(default)]
    limits: LimitText,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct IssuerText {
    issuer: String,
    audience: String,
    tenant: Option<String>,
    tenant_claim: Option<String>,
    permissions: Vec<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct IntrospectionText {
    url: String,
    audience: Option<String>,
    client_id: String,
    client_secret: String,
    tenant: Option<String>,
    tenant_claim: Option<String>,
    permissions: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct LimitsText {
    user: LimitText,
    address: LimitText,
    all: LimitText,
}

/// What is absent is as it would be without the file.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct LimitText {
    requests: Option<Word>,
    streams: Option<Word>,
}

/// A number or a word. YAML takes `off` for either a word or a truth.
#[derive(Debug)]
struct Word(String);

impl<'de> Deserialize<'de> for Word {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Reader;
        impl Visitor<'_> for Reader {
            type Value = Word;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a number or `off`")
            }
            fn visit_str<E: de::Error>(self, text: &str) -> Result<Word, E> {
                Ok(Word(text.to_owned()))
            }
            fn visit_u64<E: de::Error>(self, number: u64) -> Result<Word, E> {
                Ok(Word(number.to_string()))
            }
            fn visit_i64<E: de::Error>(self, number: i64) -> Result<Word, E> {
                Ok(Word(number.to_string()))
            }
            fn visit_bool<E: de::Error>(self, is_on: bool) -> Result<Word, E> {
                Ok(Word(if is_on { "on" } else { "off" }.to_owned()))
            }
        }
        deserializer.deserialize_any(Reader)
    }
}

impl AccessSettings {
    /// Reads the text of a file.
    ///
    /// # Errors
    /// The first thing that is wrong, with its place.
    pub fn from_yaml(text: &str) -> Result<Self, AccessFault> {
        // Nothing of the text is repeated: whoever names the file with his key in place of this one finds it in the log.
        let options = serde_saphyr::options! { with_snippet: false };
        let file = serde_saphyr::from_str_with_options(text, options);
        let FileText { keys, issuers, introspection, limits } =
            file.map_err(|fault| AccessFault::Form(without_keys(&fault.to_string())))?;
        let limits = limits.read()?;
        let mut settings = Self { limits, ..Self::default() };
        for (at, key) in keys.into_iter().enumerate() {
            let place = format!("keys[{at}]");
            let (hash, holder) = key.read(&place, limits.user)?;
            if settings.keys.insert(hash, holder).is_some() {
                let expected = "the hash of a key of its own";
                return Err(fault(&format!("{place}.hash"), expected, "that of an earlier line"));
            }
        }
        for (at, issuer) in issuers.into_iter().enumerate() {
            let place = format!("issuers[{at}]");
            let IssuerText { issuer: url, audience, tenant, tenant_claim, permissions } = issuer;
            check_url(&format!("{place}.issuer"), &url)?;
            let grant = Grant::read(&place, tenant, tenant_claim, &permissions)?;
            settings.issuers.push(Issuer { url, audience, grant });
        }
        if let Some(introspection) = introspection {
            let IntrospectionText {
                url,
                audience,
                client_id,
                client_secret,
                tenant,
                tenant_claim,
                permissions,
            } = introspection;
            check_url("introspection.url", &url)?;
            let grant = Grant::read("introspection", tenant, tenant_claim, &permissions)?;
            settings.introspection =
                Some(Introspection { url, audience, client_id, client_secret, grant });
        }
        Ok(settings)
    }

    /// Whether nobody could use a server with these settings.
    pub fn knows_nobody(&self) -> bool {
        self.keys.is_empty() && self.issuers.is_empty() && self.introspection.is_none()
    }

    /// One more key, which may do everything.
    pub fn add_operator(&mut self, key: &str) {
        let rights = Rights::from_iter([Right::Admin]);
        let caller =
            Caller { name: "WEIR_KEY".into(), tenant: Tenant::default(), rights, only: None };
        let holder = KeyHolder { caller: Arc::new(caller), limit: self.limits.user };
        self.keys.insert(KeyHash::of(key), holder);
    }
}

impl KeyText {
    fn read(self, place: &str, usual: Limit) -> Result<(KeyHash, KeyHolder), AccessFault> {
        let Self { name, tenant, permissions, hash, limits } = self;
        let parsed = blake3::Hash::from_hex(hash.as_bytes());
        let hash = parsed.map_err(|_| {
            fault(
                &format!("{place}.hash"),
                "the 64 hexadecimal digits that `weir key` prints",
                &hash,
            )
        })?;
        if name.is_empty() {
            return Err(fault(&format!("{place}.name"), "a name", "none"));
        }
        let rights = read_rights(place, &permissions)?;
        let tenant = tenant.as_deref().map(Tenant::new).unwrap_or_default();
        let caller = Caller { name: name.into(), tenant, rights, only: None };
        let limit = limits.read(&format!("{place}.limits"), usual)?;
        Ok((KeyHash(*hash.as_bytes()), KeyHolder { caller: Arc::new(caller), limit }))
    }
}

impl LimitsText {
    fn read(self) -> Result<Limits, AccessFault> {
        let usual = Limits::default();
        Ok(Limits {
            user: self.user.read("limits.user", usual.user)?,
            address: self.address.read("limits.address", usual.address)?,
            all: self.all.read("limits.all", usual.all)?,
        })
    }
}

impl LimitText {
    fn read(self, place: &str, usual: Limit) -> Result<Limit, AccessFault> {
        let requests = match &self.requests {
            None => usual.requests,
            Some(Word(text)) if text == "off" => None,
            Some(Word(text)) => Some(read_quota(text).ok_or_else(|| {
                let expected = "`off` or a number for each window, such as 1000/1h";
                fault(&format!("{place}.requests"), expected, text)
            })?),
        };
        let streams = match &self.streams {
            None => usual.streams,
            Some(Word(text)) if text == "off" => None,
            Some(Word(text)) => Some(text.parse().map_err(|_| {
                fault(&format!("{place}.streams"), "`off` or a whole number", text)
            })?),
        };
        Ok(Limit { requests, streams })
    }
}

/// A message that names no key.
fn without_keys(message: &str) -> String {
    let mut parts = message.split(KEY_START);
    let first = parts.next().unwrap_or_default().to_owned();
    let is_of_key = |letter: char| letter.is_ascii_alphanumeric() || ['-', '_'].contains(&letter);
    parts.fold(first, |text, part| text + KEY_START + "…" + part.trim_start_matches(is_of_key))
}

fn read_quota(text: &str) -> Option<Quota> {
    let (requests, window) = text.split_once('/')?;
    let requests = requests.trim().parse().ok().filter(|requests| *requests > 0)?;
    let is_sensible = |window: &Duration| {
        (Duration::from_secs(1)..=Duration::from_secs(366 * 86_400)).contains(window)
    };
    let window = parse_duration(window.trim()).ok().filter(is_sensible)?;
    Some(Quota { requests, window })
}

fn read_rights(place: &str, permissions: &[String]) -> Result<Rights, AccessFault> {
    const EXPECTED: &str = "some of read, change, solve, metrics and admin";
    let named = |name: &String| {
        Right::named(name).ok_or_else(|| fault(&format!("{place}.permissions"), EXPECTED, name))
    };
    let rights: Rights = permissions.iter().map(named).collect::<Result<_, _>>()?;
    match rights.is_empty() {
        true => Err(fault(&format!("{place}.permissions"), EXPECTED, "none")),
        false => Ok(rights),
    }
}

fn check_url(place: &str, url: &str) -> Result<(), AccessFault> {
    match url.starts_with("https://") || url.starts_with("http://") {
        true => Ok(()),
        false => Err(fault(place, "an address that begins with https://", url)),
    }
}

fn fault(place: &str, expected: &'static str, found: &str) -> AccessFault {
    let found: String = without_keys(found).chars().take(80).collect();
    AccessFault::Value { place: place.to_owned(), expected, found: format!("`{found}`") }
}

impl Grant {
    fn read(
        place: &str,
        tenant: Option<String>,
        tenant_claim: Option<String>,
        permissions: &[String],
    ) -> Result<Self, AccessFault> {
        if tenant.is_some() && tenant_claim.is_some() {
            let expected = "either `tenant` or `tenant_claim`";
            return Err(fault(place, expected, "both"));
        }
        let tenant = tenant.as_deref().map(Tenant::new).unwrap_or_default();
        Ok(Self { tenant, tenant_claim, rights: read_rights(place, permissions)? })
    }

    /// Who holds a token with these members (RFC 7519, RFC 7662, RFC 9068). A `scope` that names rights, such as
    /// `weir:read`, takes away all others.
    ///
    /// # Errors
    /// The member that is missing.
    pub fn caller(&self, claims: &serde_json::Value) -> Result<Caller, String> {
        let text = |name: &str| claims.get(name).and_then(serde_json::Value::as_str);
        let name = text("sub").or_else(|| text("username")).or_else(|| text("client_id"));
        let name = name.ok_or("the token names nobody: it has neither `sub` nor `client_id`")?;
        check_length(name)?;
        let tenant = match &self.tenant_claim {
            None => self.tenant.clone(),
            Some(claim) => match text(claim) {
                Some(tenant) => {
                    check_length(tenant)?;
                    Tenant::new(tenant)
                }
                None => return Err(format!("the token has no `{claim}`, which names its tenant")),
            },
        };
        let named = ["scope", "scp"].map(|name| words_of(claims.get(name))).into_iter().flatten();
        let named: Vec<&str> = named.filter_map(|word| word.strip_prefix("weir:")).collect();
        let is_named = |right: &Right| named.is_empty() || named.contains(&right.as_str());
        let rights = Right::ALL.into_iter().filter(|right| self.rights.contains(*right));
        let rights = rights.filter(is_named).collect();
        Ok(Caller { name: name.into(), tenant, rights, only: None })
    }
}

/// The words of a scope: a text with spaces between them, or a list as some issuers write it.
fn words_of(scope: Option<&serde_json::Value>) -> Vec<&str> {
    let list = scope.and_then(serde_json::Value::as_array).into_iter().flatten();
    let texts = scope.into_iter().chain(list).filter_map(serde_json::Value::as_str);
    texts.flat_map(|text| text.split_whitespace()).collect()
}

/// Names are remembered, so that they must not be of any length (OpenID Connect Core 1.0 §2).
fn check_length(name: &str) -> Result<(), String> {
    const BYTES_MAX: usize = 255;
    match name.len() <= BYTES_MAX {
        true => Ok(()),
        false => Err(format!("a name in the token has more than {BYTES_MAX} bytes")),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const HASH: &str = "af1349b9f5f9a1a6a0404dea36dcc9499bcb25c9adc112b7cc9a93cae41f3262";

    fn refused(text: &str) -> String {
        AccessSettings::from_yaml(text).unwrap_err().to_string()
    }

    #[test]
    fn a_file_says_who_may_do_what_and_how_often() {
        let text = format!(
            "keys:
  - {{name: meter-7, tenant: grid, permissions: [change], hash: {HASH}, limits: {{requests: 5/1m}}}}
limits:
  address: {{requests: off, streams: 50}}
"
        );
        let settings = AccessSettings::from_yaml(&text).unwrap();
        let KeyHolder { caller, limit } = &settings.keys[&KeyHash::of("")];
        assert_eq!((&*caller.name, caller.tenant.as_str()), ("meter-7", "grid"));
        assert!(caller.may(Right::Change) && !caller.may(Right::Read));
        let minute = Quota { requests: 5, window: Duration::from_secs(60) };
        assert_eq!(*limit, Limit { requests: Some(minute), streams: Some(10) });
        assert_eq!(settings.limits.address, Limit { requests: None, streams: Some(50) });
        assert_eq!(settings.limits.user, Limits::default().user);
    }

    #[test]
    fn what_cannot_be_used_is_named_with_its_place() {
        let key = |members: &str| {
            format!("keys: [{{name: a, permissions: [read], hash: {HASH}{members}}}]")
        };
        assert!(!AccessSettings::from_yaml(&key("")).unwrap().knows_nobody());
        for text in ["", "limits: {}", "keys:", "keys: []\nissuers:\nlimits:"] {
            assert!(AccessSettings::from_yaml(text).unwrap().knows_nobody(), "`{text}`");
        }
        for (text, expected) in [
            ("kyes: []".to_owned(), "kyes"),
            (key(", limits: {requests: 0/1h}"), "keys[0].limits.requests: expected"),
            (key(", limits: {requests: 10/0s}"), "such as 1000/1h, found `10/0s`"),
            (key(", limits: {streams: -1}"), "whole number, found `-1`"),
            (key(", rights: []"), "rights"),
            ("keys: [{name: a, permissions: [raed], hash: 00}]".to_owned(), "keys[0].hash"),
            (key("").replace("read", "raed"), "keys[0].permissions: expected some of read, change"),
            (key("").replace("[read]", "[]"), "keys[0].permissions"),
            (key("").replace("name: a", "name: ''"), "keys[0].name"),
            (
                format!(
                    "keys: [{{name: a, permissions: [read], hash: {HASH}}}, {{name: b, permissions: [read], hash: {HASH}}}]"
                ),
                "keys[1].hash",
            ),
            (
                "issuers: [{issuer: login.example, audience: weir, permissions: [read]}]"
                    .to_owned(),
                "issuers[0].issuer: expected an address that begins with https://",
            ),
        ] {
            let found = refused(&text);
            assert!(found.contains(expected), "`{text}`: {found}");
        }
    }

    #[test]
    fn a_key_in_the_wrong_place_is_not_repeated() {
        let key = "weir_0123456789-_ABCDEFabcdef0123456789-_ABCDEFabc";
        for text in
            [key.to_owned(), format!("keys: {key}"), format!("{key}: 3"), format!("keys: [{key}]")]
        {
            let message = refused(&text);
            assert!(!message.contains("0123"), "{message}");
        }
    }

    #[test]
    fn the_scope_of_a_token_takes_rights_away_and_gives_none() {
        let grant = |tenant_claim: Option<&str>| {
            let permissions = ["read", "solve"].map(str::to_owned);
            Grant::read("", None, tenant_claim.map(str::to_owned), &permissions).unwrap()
        };
        let rights = |scope: &str| {
            let caller = grant(None).caller(&json!({ "sub": "a", "scope": scope })).unwrap();
            Right::ALL.into_iter().filter(|right| caller.may(*right)).collect::<Vec<_>>()
        };
        assert_eq!(rights("openid email"), [Right::Read, Right::Solve]);
        assert_eq!(rights("weir:read openid"), [Right::Read]);
        assert_eq!(rights("weir:admin"), []);
        let list = json!({ "sub": "a", "scope": ["weir:read"], "scp": "openid" });
        assert!(!grant(None).caller(&list).unwrap().may(Right::Solve));
        let of_claim = |claims| grant(Some("org")).caller(&claims).map(|caller| caller.tenant);
        assert_eq!(of_claim(json!({ "sub": "a", "org": "heat" })), Ok(Tenant::new("heat")));
        assert!(of_claim(json!({ "sub": "a" })).unwrap_err().contains("`org`"));
        assert!(grant(None).caller(&json!({})).is_err());
        assert!(grant(None).caller(&json!({ "sub": "a".repeat(256) })).is_err());
    }
}
