//! The URL of a Redis store. It can list several hosts, which the client library's parser does not
//! allow. No error repeats the URL, because it may contain a password.

use std::fmt;

use ::redis::{ConnectionInfo, IntoConnectionInfo};

use crate::StorageError;

/// Where Redis is, and how many of its replicas must have a write.
#[derive(Clone)]
pub struct RedisUrl {
    /// The servers, seeds of a Redis Cluster, or Sentinels to try, in order. Never empty.
    pub hosts: Vec<ConnectionInfo>,
    pub sentinel: Option<SentinelService>,
    /// `None` if the operator has not chosen.
    pub replicas: Option<u32>,
    /// Whether a node may run on a Redis whose settings are unsafe, or cannot be read.
    pub accepts_data_loss: bool,
}

/// A primary that Sentinels monitor.
#[derive(Clone)]
pub struct SentinelService {
    pub name: String,
    /// The credentials, database and TLS setting for the primary. The address is a Sentinel's.
    pub template: ConnectionInfo,
}

impl RedisUrl {
    const SCHEMES: [&str; 4] = ["redis", "rediss", "redis+sentinel", "rediss+sentinel"];

    /// Returns whether `text` has one of the supported schemes.
    pub fn is_supported(text: &str) -> bool {
        text.split_once("://").is_some_and(|(scheme, _)| Self::SCHEMES.contains(&scheme))
    }

    /// Parses `redis[s]://[USER:PASSWORD@]HOSTS[/DATABASE]` or
    /// `redis[s]+sentinel://[USER:PASSWORD@]HOSTS/NAME[/DATABASE]`, where `HOSTS` is separated by
    /// commas. The query may set `replicas`, `sentinel_password` and `accept_data_loss`.
    ///
    /// # Errors
    /// Fails if the URL is malformed, has another parameter, or names Sentinels without `replicas`.
    pub fn parse(text: &str) -> Result<Self, StorageError> {
        let (text, query) = text.split_once('?').unwrap_or((text, ""));
        let (scheme, rest) = text.split_once("://").ok_or_else(malformed)?;
        let (user, rest) = rest.split_at(rest.rfind('@').map_or(0, |at| at + 1));
        let (hosts, path) = rest.split_once('/').unwrap_or((rest, ""));
        let Parameters { replicas, sentinel_user, accepts_data_loss } = Parameters::parse(query)?;

        let parse = |scheme: &str, user: &str, host: &str, database: &str| {
            // Generated passwords often have these, which would end the host for the library's parser.
            let user = user.replace('/', "%2F").replace('#', "%23");
            let url = format!("{scheme}://{user}{host}/{database}");
            url.into_connection_info().map_err(|_| malformed())
        };

        let Some(scheme) = scheme.strip_suffix("+sentinel") else {
            let hosts = hosts.split(',').map(|host| parse(scheme, user, host, path));
            let hosts = hosts.collect::<Result<_, _>>()?;
            return Ok(Self { hosts, sentinel: None, replicas, accepts_data_loss });
        };

        let (name, database) = path.split_once('/').unwrap_or((path, ""));
        if name.is_empty() {
            return Err(malformed());
        }
        if replicas.is_none() {
            return Err(missing_replicas("Sentinel"));
        }

        let sentinels = hosts.split(',').map(|host| {
            let has_port = !host.ends_with(']') && host.contains(':');
            let port = if has_port { "" } else { ":26379" };
            parse(scheme, &sentinel_user, &format!("{host}{port}"), "")
        });
        let template = parse(scheme, user, hosts.split(',').next().unwrap_or(hosts), database)?;
        let sentinel = Some(SentinelService { name: name.to_owned(), template });
        let hosts = sentinels.collect::<Result<_, _>>()?;
        Ok(Self { hosts, sentinel, replicas, accepts_data_loss })
    }
}

/// Says where the data is, without any credentials: `Redis at a:6379, b:7000, database 0`.
impl fmt::Display for RedisUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hosts =
            Vec::from_iter(self.hosts.iter().map(|host| host.addr().to_string())).join(", ");
        let primary = match &self.sentinel {
            Some(SentinelService { name, template }) => {
                write!(f, "Redis `{name}` of the Sentinels at {hosts}")?;
                template
            }
            None => {
                write!(f, "Redis at {hosts}")?;
                &self.hosts[0]
            }
        };
        write!(f, ", database {}", primary.redis_settings().db())
    }
}

/// The query of a URL.
#[derive(Default)]
struct Parameters {
    replicas: Option<u32>,
    /// The user information of a Sentinel's URL.
    sentinel_user: String,
    accepts_data_loss: bool,
}

impl Parameters {
    fn parse(query: &str) -> Result<Self, StorageError> {
        let invalid = |name: &str, expected: &str| {
            StorageError::new(format!("invalid `{name}` in the Redis URL: expected {expected}"))
        };
        let mut parameters = Self::default();
        for parameter in query.split('&').filter(|parameter| !parameter.is_empty()) {
            match parameter.split_once('=') {
                Some((name @ "replicas", count)) => {
                    let count = count.parse().map_err(|_| invalid(name, "a whole number"))?;
                    parameters.replicas = Some(count);
                }
                Some(("sentinel_password", password)) => {
                    parameters.sentinel_user = format!(":{password}@");
                }
                Some((name @ "accept_data_loss", value)) => {
                    parameters.accepts_data_loss =
                        value.parse().map_err(|_| invalid(name, "`true` or `false`"))?;
                }
                _ => {
                    return Err(StorageError::new(
                        "unknown parameter in the Redis URL: expected `replicas`, \
                         `sentinel_password` or `accept_data_loss`, each with a value. \
                         Percent-encode any `?` in a password",
                    ));
                }
            }
        }
        Ok(parameters)
    }
}

/// Returns the error for a `deployment` that fails over by itself, whose URL lacks `replicas`.
pub(super) fn missing_replicas(deployment: &str) -> StorageError {
    StorageError::new(format!(
        "with {deployment}, the URL must say how many replicas each write waits for. Append \
         `?replicas=1` if each primary has two replicas, or `?replicas=0` if there are none"
    ))
}

fn malformed() -> StorageError {
    StorageError::new(
        "invalid Redis URL: expected redis://[USER:PASSWORD@]HOST[:PORT][,HOST…][/DATABASE] or \
         redis+sentinel://[USER:PASSWORD@]HOST[:PORT][,HOST…]/NAME[/DATABASE]",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hosts(url: &RedisUrl) -> Vec<String> {
        url.hosts.iter().map(|host| host.addr().to_string()).collect()
    }

    #[test]
    fn every_host_gets_the_credentials() {
        let url = RedisUrl::parse("redis://u:p%40ss@a,b:7000/2?replicas=1").unwrap();
        assert_eq!((hosts(&url), url.replicas), (vec!["a:6379".into(), "b:7000".into()], Some(1)));
        let settings = url.hosts[1].redis_settings();
        assert_eq!((settings.password(), settings.db()), (Some("p@ss"), 2));
    }

    #[test]
    fn sentinels_have_their_own_port_and_password() {
        let url =
            RedisUrl::parse("redis+sentinel://:p@a,b:1/main/3?sentinel_password=s&replicas=0")
                .unwrap();
        assert_eq!(hosts(&url), ["a:26379", "b:1"]);
        assert_eq!(url.hosts[0].redis_settings().password(), Some("s"));
        let SentinelService { name, template } = url.sentinel.unwrap();
        let settings = template.redis_settings();
        assert_eq!((name.as_str(), settings.password(), settings.db()), ("main", Some("p"), 3));
    }

    #[test]
    fn description_has_no_credentials() {
        let describe = |url| RedisUrl::parse(url).unwrap().to_string();
        assert_eq!(describe("redis://u:p%40ss@a,b:7000/2"), "Redis at a:6379, b:7000, database 2");
        assert_eq!(
            describe("redis+sentinel://:p@a/main/3?sentinel_password=s&replicas=0"),
            "Redis `main` of the Sentinels at a:26379, database 3"
        );
    }

    #[test]
    fn malformed_urls_are_rejected() {
        for url in [
            "redis://",
            "redis://a,",
            "redis+sentinel://a/main",
            "redis://a?replica=1",
            "redis://a?accept_data_loss=no",
        ] {
            assert!(RedisUrl::parse(url).is_err(), "{url}");
        }
    }
}
