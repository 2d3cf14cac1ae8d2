//! The way to a Redis or a Redis Cluster. Each command has an answer of its own, and several go in one round trip.

use std::time::Duration;

use ::redis::cluster::{ClusterClient, ClusterConnection, cluster_pipe};
use ::redis::{Client, Cmd, ConnectionLike, ErrorKind, RedisError, RedisResult, Value};

use crate::runtime::clock::Clock;
use crate::runtime::moment::Moment;
use crate::runtime::storage::StorageFault;

/// Time to reach a Redis, and for one answer. An update may wait for ten seconds, in which there is time to try twice.
const CONNECT_LIMIT: Duration = Duration::from_secs(2);
const ANSWER_LIMIT: Duration = Duration::from_secs(4);

/// One that did not answer in time is left alone for so long, so that not everybody waits for it in turn.
const TIME_OUT: Duration = Duration::from_secs(1);

/// `XADD … NOMKSTREAM` and `XTRIM … MINID` came with it.
const VERSION_MIN: (u32, u32) = (6, 2);

pub type Answer = Result<Value, StorageFault>;

/// Connected to when something is asked, and again after a failure.
pub struct Link {
    target: Target,
    open: Option<Open>,
    was_opened: bool,
    clock: Clock,
    /// When it last did not answer in time.
    hung: Option<Moment>,
    pub warnings: Vec<String>,
}

#[derive(Clone)]
enum Target {
    One(Client),
    Cluster(ClusterClient),
}

enum Open {
    One(Box<::redis::Connection>),
    Cluster(Box<ClusterConnection>),
}

impl Link {
    /// # Errors
    /// The address is none, nobody answers there, or what answers cannot keep sessions.
    pub fn open(address: &str) -> Result<Self, StorageFault> {
        // Another part of the process may have chosen before, which is as good.
        let _ = rustls::crypto::ring::default_provider().install_default();
        let target = Target::One(Client::open(address).map_err(fault)?);
        let (clock, warnings) = (Clock::system(), vec![]);
        let mut link = Self { target, open: None, was_opened: false, clock, hung: None, warnings };
        let info: String = read(link.ask_one(&::redis::cmd("INFO"))?)?;
        link.warnings = inspect(&info)?;
        if value_of(&info, "cluster_enabled") == Some("1") {
            let client = ClusterClient::builder([address])
                .connection_timeout(CONNECT_LIMIT)
                .response_timeout(ANSWER_LIMIT)
                .build();
            (link.target, link.open) = (Target::Cluster(client.map_err(fault)?), None);
        }
        Ok(link)
    }

    /// One more link to the same Redis. It connects when it is first asked.
    pub fn another(&self) -> Self {
        let (target, clock) = (self.target.clone(), self.clock.clone());
        Self { target, open: None, was_opened: false, clock, hung: None, warnings: vec![] }
    }

    /// Waits until enough replicas have what was sent.
    ///
    /// # Errors
    /// Too few have it in time.
    pub fn await_replicas(&mut self, replicas: u32) -> Result<(), StorageFault> {
        const PATIENCE_MS: u64 = 2_000;
        if replicas == 0 {
            return Ok(());
        }
        let mut wait = ::redis::cmd("WAIT");
        wait.arg(replicas).arg(PATIENCE_MS);
        let found: u32 = read(self.ask_one(&wait)?)?;
        let lacking = || StorageFault::new(format!("{found} of {replicas} replicas have it"));
        if found < replicas { Err(lacking()) } else { Ok(()) }
    }

    pub fn is_cluster(&self) -> bool {
        matches!(self.target, Target::Cluster(_))
    }

    /// Whether what was written before may be gone: it was connected to anew, or may have been without a word.
    pub fn is_doubtful(&self) -> bool {
        self.was_opened || self.is_cluster()
    }

    /// Whether it was connected to since this was asked last.
    pub fn was_opened(&mut self) -> bool {
        std::mem::take(&mut self.was_opened)
    }

    /// Runs these, one after the other. Where a connection had broken since it was last used they are sent twice, so
    /// everything asked must bear that.
    ///
    /// # Errors
    /// It cannot be told whether any was run.
    pub fn ask(&mut self, commands: &[Cmd]) -> Result<Vec<Answer>, StorageFault> {
        if commands.is_empty() {
            return Ok(vec![]);
        }
        if self.hung.is_some_and(|hung| self.clock.now().since(hung) < TIME_OUT) {
            return Err(StorageFault::new("the Redis did not answer a moment ago"));
        }
        let answers = self.run(commands);
        if answers.as_ref().is_err_and(RedisError::is_timeout) {
            self.hung = Some(self.clock.now());
        }
        answers.map_err(fault)
    }

    fn run(&mut self, commands: &[Cmd]) -> RedisResult<Vec<Answer>> {
        if let Some(mut open) = self.open.take() {
            match open.run(commands) {
                Err(error) if is_broken(&error) && !error.is_timeout() => {}
                Err(error) if is_broken(&error) => return Err(error),
                answers => {
                    self.open = Some(open);
                    return answers;
                }
            }
        }
        let mut open = self.target.connect()?;
        self.was_opened = true;
        let answers = open.run(commands);
        if !answers.as_ref().is_err_and(is_broken) {
            self.open = Some(open);
        }
        answers
    }

    /// # Errors
    /// It was not run, or nobody can tell.
    pub fn ask_one(&mut self, command: &Cmd) -> Answer {
        let answer = self.ask(std::slice::from_ref(command))?.pop();
        answer.unwrap_or_else(|| Err(StorageFault::new("there was no answer")))
    }
}

impl Target {
    fn connect(&self) -> RedisResult<Open> {
        match self {
            Self::One(client) => {
                let connection = client.get_connection_with_timeout(CONNECT_LIMIT)?;
                connection.set_read_timeout(Some(ANSWER_LIMIT))?;
                connection.set_write_timeout(Some(ANSWER_LIMIT))?;
                Ok(Open::One(Box::new(connection)))
            }
            Self::Cluster(client) => Ok(Open::Cluster(Box::new(client.get_connection()?))),
        }
    }
}

impl Open {
    fn run(&mut self, commands: &[Cmd]) -> RedisResult<Vec<Answer>> {
        let answers = match self {
            Self::One(connection) => {
                let packed = commands.iter().map(Cmd::get_packed_command);
                let packed = packed.collect::<Vec<_>>().concat();
                connection.req_packed_commands(&packed, 0, commands.len())?
            }
            Self::Cluster(connection) => {
                let mut pipeline = cluster_pipe();
                for command in commands {
                    pipeline.add_command(command.clone());
                }
                match pipeline.query::<Vec<Value>>(connection) {
                    Ok(answers) => answers,
                    Err(error) if is_broken(&error) => return Err(error),
                    // One was refused: each is to say so for itself.
                    Err(_) => return one_by_one(connection, commands),
                }
            }
        };
        Ok(answers.into_iter().map(|answer| answer.extract_error().map_err(fault)).collect())
    }
}

fn one_by_one(connection: &mut ClusterConnection, commands: &[Cmd]) -> RedisResult<Vec<Answer>> {
    let answers = commands.iter().map(|command| match connection.req_command(command) {
        Err(error) if is_broken(&error) => Err(error),
        answer => Ok(answer.map_err(fault)),
    });
    answers.collect()
}

/// The answer as what it should be.
///
/// # Errors
/// It is something else.
pub fn read<T: ::redis::FromRedisValue>(answer: Value) -> Result<T, StorageFault> {
    ::redis::from_redis_value(answer).map_err(StorageFault::new)
}

/// What whoever runs this Redis should know.
fn inspect(info: &str) -> Result<Vec<String>, StorageFault> {
    let refused = |what: String| Err(StorageFault::Failed(what));
    let version = value_of(info, "redis_version").unwrap_or("of no known version");
    let mut parts = version.split('.').map(|part| part.parse::<u32>().unwrap_or(0));
    if (parts.next().unwrap_or(0), parts.next().unwrap_or(0)) < VERSION_MIN {
        return refused(format!("it is Redis {version}, and 6.2 or later is needed"));
    }
    if value_of(info, "role") == Some("slave") {
        let primary = [value_of(info, "master_host"), value_of(info, "master_port")];
        let [host, port] = primary.map(Option::unwrap_or_default);
        return refused(format!(
            "it is a replica, which takes no changes; name its primary, {host}:{port}"
        ));
    }
    let policy = value_of(info, "maxmemory_policy").unwrap_or("noeviction");
    let is_limited = value_of(info, "maxmemory").is_some_and(|limit| limit != "0");
    Ok(match is_limited && policy != "noeviction" {
        true => vec![format!(
            "the Redis may throw sessions away when its memory is full (maxmemory-policy is {policy}): set it to noeviction"
        )],
        false => vec![],
    })
}

fn value_of<'a>(info: &'a str, name: &str) -> Option<&'a str> {
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).map(str::trim)
}

/// Whether nothing more can be asked over the connection.
fn is_broken(error: &RedisError) -> bool {
    error.is_io_error() || error.is_timeout() || error.is_unrecoverable_error()
}

/// Without the address, which may hold a password.
pub fn fault(error: RedisError) -> StorageFault {
    match error.kind() {
        ErrorKind::InvalidClientConfig => StorageFault::new(
            "the address is not of the form redis://[user:password@]host[:port][/database]",
        ),
        _ => StorageFault::new(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_cannot_keep_sessions_is_refused_and_what_may_lose_them_is_told() {
        let check = |info: &str, expected: Result<usize, &str>| match (inspect(info), expected) {
            (Ok(warnings), Ok(count)) => assert_eq!(warnings.len(), count, "{info}"),
            (Err(fault), Err(part)) => assert!(fault.to_string().contains(part), "{fault}"),
            (found, _) => panic!("{found:?} of {info}"),
        };
        let usual =
            "redis_version:7.0.15\r\nrole:master\r\nmaxmemory:0\r\nmaxmemory_policy:noeviction";
        check(usual, Ok(0));
        check(&usual.replace("noeviction", "allkeys-lru"), Ok(0));
        check(&usual.replace("noeviction", "allkeys-lru").replace(":0\r", ":99\r"), Ok(1));
        check(&usual.replace("7.0.15", "6.0.16"), Err("it is Redis 6.0.16"));
        check("redis_version:6.2.0", Ok(0));
        check(
            &usual.replace("master", "slave\r\nmaster_host:10.0.0.9\r\nmaster_port:6379"),
            Err("name its primary, 10.0.0.9:6379"),
        );
        check("", Err("no known version"));
    }
}
