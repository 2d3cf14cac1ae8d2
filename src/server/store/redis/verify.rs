//! Compares the claims of this process with Redis, and stops the sessions that Redis has lost.

use weir_policy::claim::Verdict;
use weir_policy::ids::SessionId;

use super::RedisStorage;
use super::leases::Nodes;
use super::listing::register;
use super::records::{SessionHash, confirm_command, stop_command};
use crate::{StorageError, WriteFailures};

impl RedisStorage {
    /// Confirms each owned session, and returns those that are fenced or lost.
    pub(super) fn verify_claims(&mut self) -> Result<WriteFailures, StorageError> {
        let owner = self.identity.owner();
        let sessions = Vec::from_iter(self.claims.keys().copied());
        let confirm =
            |&session| [confirm_command(session, owner), register(owner.address, session)];
        let commands = Vec::from_iter(sessions.iter().flat_map(confirm));
        // Each session has two commands, of which only the first has a reply that matters.
        let replies = self.connection.write_all(&commands)?.into_iter().step_by(2);

        let mut failures = WriteFailures::new();
        for (session, reply) in sessions.into_iter().zip(replies) {
            match self.check_claim(session, SessionHash::parse(reply)?.as_ref()) {
                Ok(()) => {}
                Err(error) if error.ends_ownership() => _ = failures.insert(session, error),
                // No claim has been given up yet, so the next attempt finds all of them again.
                Err(error) => return Err(error),
            }
        }
        self.disown(&Vec::from_iter(failures.keys().copied()));
        Ok(failures)
    }

    /// Checks that this process still owns `session`, of which Redis has `found`. A lost session is
    /// stopped, so that no node serves its older records. The caller must then disown it.
    ///
    /// # Errors
    /// [`StorageError::Fenced`], [`StorageError::Lost`], or any other one if the session cannot be stopped.
    pub(super) fn check_claim(
        &mut self,
        session: SessionId,
        found: Option<&SessionHash>,
    ) -> Result<(), StorageError> {
        let claim = self.claims.get(&session).ok_or(StorageError::Fenced)?;
        match claim.judge(found.map(|hash| &hash.state)) {
            Verdict::Owned => Ok(()),
            Verdict::Superseded => Err(StorageError::Fenced),
            Verdict::Lost => {
                if let Some(hash) = found {
                    self.connection.write(&stop_command(session, claim))?;
                    // Another node may be serving the older records from its memory.
                    if hash.owner != Some(self.identity.owner()) {
                        self.connection.write(&Nodes::count_stop_command())?;
                    }
                }
                Err(StorageError::Lost)
            }
        }
    }
}
