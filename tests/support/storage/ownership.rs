//! The ownership rules of a shared store. Redis and the simulated store run the same tests.
//!
//! [`weir_policy::ownership`] states the rules. Rule 1: a change of authority takes effect only once
//! the replicas have it. Rule 2: a node writes a session only if that extends the stored history.

use std::ops::{Deref, DerefMut};

use weir_policy::access::Tenant;
use weir_policy::history::VersionRange;
use weir_policy::ids::{SessionId, SessionName, SystemVersion};
use weir_policy::names::{Binding, NameChange, NameKey};
use weir_policy::ownership::Ownership;
use weir_store::{
    AcquireOutcome, Contact, Deletion, LeaseStore, SessionLog, StorageError, StorageWrite,
    StoredSession,
};

use super::{ALLOW_TAKEOVER, NO_TAKEOVER, checkpoint_write, update_write, write_error};

/// A primary with a replica. Leases do not expire during a test.
pub(crate) trait ReplicatedStore {
    /// Starts a store whose writes wait for so many `replicas`.
    fn start(replicas: u8) -> Self;
    /// Connects a new process of `node`.
    fn open(&mut self, node: u16) -> Box<dyn SessionLog>;
    /// Lets the replica catch up, and then makes it miss all further writes.
    fn stall_replica(&mut self);
    /// Ends the stall, and waits until the replica is connected.
    fn resume_replica(&mut self);
    /// Replaces the primary with its replica. Writes then find the replicas that they need.
    fn fail_over(&mut self);
    fn erase(&mut self);
    /// Leaves no room for new data until [`make_room`](Self::make_room) is called.
    fn fill(&mut self);
    fn make_room(&mut self);
}

/// Defines each test of this module for a [`ReplicatedStore`].
macro_rules! ownership_tests {
    ($store:ty) => {
        $crate::support::storage::ownership::ownership_tests!(
            $store:
            takeover_fences_the_previous_owner,
            only_one_node_takes_a_session_over,
            lease_is_revoked_only_if_its_key_matches,
            nothing_counts_before_a_replica_has_it,
            failed_acquisition_does_not_fence_the_owner_itself,
            renewal_reports_a_possible_loss_only_without_replicas,
            owner_reclaims_a_lost_takeover_although_the_store_is_full,
            repair_yields_to_a_diverged_history_and_names_its_versions,
            later_epoch_does_not_displace_a_diverged_history,
            writes_in_doubt_do_not_displace_a_lost_takeover,
            descendant_wins_in_either_order_after_an_erasure,
            repeated_deletion_succeeds_although_the_takeover_was_lost,
            only_a_final_deletion_ends_a_diverged_history,
            name_of_a_deleted_session_is_not_listed
        );
    };
    ($store:ty: $($test:ident),+) => {
        $(
            #[test]
            fn $test() {
                $crate::support::storage::ownership::$test::<$store>();
            }
        )+
    };
}
pub(crate) use ownership_tests;

/// A process with a lease.
struct Member {
    storage: Box<dyn SessionLog>,
    leases: Box<dyn LeaseStore>,
    contact: Contact,
}

impl Member {
    fn join(store: &mut impl ReplicatedStore, node: u16) -> Self {
        let mut storage = store.open(node);
        let mut leases = storage.take_leases().unwrap();
        let contact = leases.renew(None).unwrap().local.contact().unwrap();
        Self { storage, leases, contact }
    }

    fn revoke(&mut self, other: &Self) {
        self.leases.end(other.contact.address.socket, other.contact.key).unwrap();
    }

    /// Revokes the lease of `owner`, and acquires the session.
    fn take_over_from(&mut self, owner: &Self) -> StoredSession {
        self.revoke(owner);
        // A call that reconnects takes over nothing.
        self.sessions().unwrap();
        self.acquire(session(), ALLOW_TAKEOVER).unwrap().acquired().unwrap()
    }

    /// Commits `write`. Like the next two methods, returns the error for the session, or `None` on
    /// success.
    fn write(&mut self, write: StorageWrite) -> Option<StorageError> {
        write_error(&mut *self.storage, write)
    }

    fn update(&mut self, version: u64) -> Option<StorageError> {
        self.write(update_write(session(), version))
    }

    fn verify(&mut self, ownership: Ownership) -> Option<StorageError> {
        self.verify_owned(ownership).unwrap().remove(&session())
    }

    /// Returns the bounds of each range of versions that this process has discarded.
    fn discarded(&mut self) -> Vec<[u64; 2]> {
        let bounds = |(_, VersionRange { after, last })| [after.0, last.0];
        self.take_discarded().into_iter().map(bounds).collect()
    }
}

impl Deref for Member {
    type Target = dyn SessionLog;

    fn deref(&self) -> &Self::Target {
        &*self.storage
    }
}

impl DerefMut for Member {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut *self.storage
    }
}

fn session() -> SessionId {
    SessionId::from_random_bits(1)
}

/// Returns a store and two members. The first owns the session, at version 1.
fn start_with_session<S: ReplicatedStore>(replicas: u8) -> (S, [Member; 2]) {
    let mut store = S::start(replicas);
    let [mut first, second] = [1, 2].map(|node| Member::join(&mut store, node));
    first.commit(&[checkpoint_write(session(), 0), update_write(session(), 1)]).unwrap();
    (store, [first, second])
}

/// Returns the change that gives the session a name.
fn bind(name: &str) -> (NameKey, Option<NameChange>) {
    let key = NameKey { tenant: Tenant::default(), name: SessionName::new(name).unwrap() };
    let binding = Binding { session: session(), request_digest: 0, is_persistent: true, token: 0 };
    (key, Some(NameChange::Bind { binding }))
}

const FENCED: Option<StorageError> = Some(StorageError::Fenced);
const LOST: Option<StorageError> = Some(StorageError::DataLost);

pub(crate) fn takeover_fences_the_previous_owner<S: ReplicatedStore>() {
    let (mut store, [mut first, mut second]) = start_with_session::<S>(1);
    let other = SessionId::from_random_bits(2);
    first.commit(&[checkpoint_write(other, 0)]).unwrap();
    let owner = first.contact.address;
    assert_eq!(second.acquire(session(), ALLOW_TAKEOVER), Ok(AcquireOutcome::OwnedBy(owner)));

    second.revoke(&first);
    assert_eq!(second.acquire(session(), NO_TAKEOVER), Ok(AcquireOutcome::RetryLater));
    let mut orphans = second.orphans(8).unwrap().stored;
    orphans.sort_unstable();
    assert_eq!(orphans, [session(), other]);

    let stored = second.take_over_from(&first);
    assert_eq!((stored.epoch, stored.updates), (1, vec![vec![1; 3]]));
    assert_eq!(second.orphans(8).unwrap().stored, [other]);

    // The first node resumes, and still owns the other session.
    assert_eq!(first.write(update_write(other, 2)), None);
    assert_eq!(first.update(2), FENCED);
    assert_eq!(first.write(checkpoint_write(session(), 0)), FENCED);
    assert_eq!(first.write(StorageWrite::Delete(session())), FENCED);
    assert_eq!(second.update(3), None);
    assert!(!first.leases.renew(None).unwrap().was_held);
    assert!(first.verify_owned(Ownership::Confirmed).unwrap().is_empty());
    assert!(first.discarded().is_empty());

    let mut restarted = Member::join(&mut store, 2);
    assert_eq!(restarted.sessions().unwrap(), [session()]);
    assert_eq!(restarted.acquire(session(), NO_TAKEOVER), Ok(AcquireOutcome::RetryLater));
    let stored = restarted.acquire(session(), ALLOW_TAKEOVER).unwrap().acquired().unwrap();
    assert_eq!((stored.epoch, stored.updates), (2, vec![vec![1; 3], vec![3; 3]]));
}

pub(crate) fn only_one_node_takes_a_session_over<S: ReplicatedStore>() {
    let (mut store, [first, mut second]) = start_with_session::<S>(1);
    let mut third = Member::join(&mut store, 3);
    second.take_over_from(&first);
    assert_eq!(
        third.acquire(session(), ALLOW_TAKEOVER),
        Ok(AcquireOutcome::OwnedBy(second.contact.address))
    );
}

pub(crate) fn lease_is_revoked_only_if_its_key_matches<S: ReplicatedStore>() {
    let (mut store, [former, mut other]) = start_with_session::<S>(1);
    let current = Member::join(&mut store, 1);

    other.revoke(&former);
    assert_eq!(other.leases.renew(None).unwrap().peers[0].key, Some(current.contact.key));
    other.revoke(&current);
    assert!(other.leases.renew(None).unwrap().peers.is_empty());
}

/// Rule 1.
pub(crate) fn nothing_counts_before_a_replica_has_it<S: ReplicatedStore>() {
    let (mut store, [mut first, mut second]) = start_with_session::<S>(1);
    let [deleted, created] = [2, 3].map(SessionId::from_random_bits);
    first.commit(&[checkpoint_write(deleted, 0)]).unwrap();
    let (name, _) = bind("grid");
    first.names(&[bind("grid")]).unwrap();

    store.stall_replica();
    assert!(first.leases.renew(None).is_err());
    assert!(first.verify_owned(Ownership::Confirmed).is_err());
    assert!(first.commit(&[checkpoint_write(created, 0), StorageWrite::Delete(deleted)]).is_err());
    assert!(first.names(&[(name.clone(), Some(NameChange::Release(session())))]).is_err());
    second.revoke(&first);
    assert!(second.acquire(session(), ALLOW_TAKEOVER).is_err());

    // All that has counted is still true.
    store.fail_over();
    assert_eq!(first.verify(Ownership::Confirmed), None);
    assert_eq!(first.update(2), None);
    assert!(first.names(&[(name, None)]).unwrap()[0].is_some());
    assert!(second.history(session()).is_none());
}

pub(crate) fn renewal_reports_a_possible_loss_only_without_replicas<S: ReplicatedStore>() {
    for replicas in [0, 1] {
        let (mut store, [mut first, _]) = start_with_session::<S>(replicas);
        let before = first.leases.renew(None).unwrap();
        assert!(!before.may_have_lost_writes);

        store.stall_replica();
        store.fail_over();
        let after = first.leases.renew(None).unwrap();
        assert_ne!(after.run, before.run);
        assert_eq!((after.may_have_lost_writes, after.was_erased), (replicas == 0, false));

        store.erase();
        let erased = first.leases.renew(None).unwrap();
        assert!(erased.may_have_lost_writes);
        assert!(erased.was_erased);
    }
}

pub(crate) fn owner_reclaims_a_lost_takeover_although_the_store_is_full<S: ReplicatedStore>() {
    let (mut store, [mut former, mut owner]) = start_with_session::<S>(0);
    store.stall_replica();
    let epoch = owner.take_over_from(&former).epoch;
    store.fail_over();

    store.fill();
    assert_eq!(owner.verify(Ownership::Confirmed), LOST);
    assert_eq!(former.verify(Ownership::Confirmed), FENCED);
    assert_eq!(
        former.acquire(session(), ALLOW_TAKEOVER),
        Ok(AcquireOutcome::OwnedBy(owner.contact.address))
    );

    store.make_room();
    assert_eq!(owner.update(2), LOST);
    assert_eq!(owner.write(checkpoint_write(session(), epoch)), None);
}

/// Rule 2, for a node that has lost its own writes.
pub(crate) fn repair_yields_to_a_diverged_history_and_names_its_versions<S: ReplicatedStore>() {
    let (mut store, [mut first, mut second]) = start_with_session::<S>(0);
    store.stall_replica();
    assert_eq!([first.update(2), first.update(3)], [None, None]);
    store.fail_over();
    second.take_over_from(&first);
    assert_eq!(second.update(7), None);

    assert_eq!(first.verify(Ownership::Confirmed), FENCED);
    assert_eq!(first.discarded(), [[1, 3]]);
    let stored = first.take_over_from(&second);
    assert_eq!(stored.updates, [vec![1; 3], vec![7; 3]]);
}

/// Rule 2, for a node that has taken a session over on a former primary.
pub(crate) fn later_epoch_does_not_displace_a_diverged_history<S: ReplicatedStore>() {
    // A confirmation diverges like an update, because the owner serves reads after it.
    let continuations: [fn(&mut Member) -> Option<StorageError>; 2] =
        [|owner| owner.update(2), |owner| owner.verify(Ownership::Confirmed)];
    for continue_on_new_primary in continuations {
        let (mut store, [mut owner, mut isolated]) = start_with_session::<S>(0);
        store.stall_replica();
        let epoch = isolated.take_over_from(&owner).epoch;
        assert_eq!(isolated.update(9), None);
        assert_eq!(isolated.verify(Ownership::Confirmed), None);

        store.fail_over();
        assert_eq!(continue_on_new_primary(&mut owner), None);
        assert_eq!(isolated.write(checkpoint_write(session(), epoch)), FENCED);
        assert_eq!(isolated.discarded(), [[1, 9]]);
        assert_eq!(owner.update(3), None);
    }
}

pub(crate) fn writes_in_doubt_do_not_displace_a_lost_takeover<S: ReplicatedStore>() {
    let (mut store, [mut former, mut owner]) = start_with_session::<S>(0);
    store.stall_replica();
    let epoch = owner.take_over_from(&former).epoch;
    store.fail_over();

    assert_eq!(former.verify(Ownership::InDoubt), None);
    former.commit_as(&[checkpoint_write(session(), 0)], Ownership::InDoubt).unwrap();
    assert_eq!(owner.write(checkpoint_write(session(), epoch)), None);
    assert_eq!(former.verify(Ownership::Confirmed), FENCED);
}

pub(crate) fn descendant_wins_in_either_order_after_an_erasure<S: ReplicatedStore>() {
    for is_former_first in [true, false] {
        let (mut store, [mut former, mut owner]) = start_with_session::<S>(0);
        owner.take_over_from(&former);
        store.erase();

        if is_former_first {
            assert_eq!(former.verify(Ownership::InDoubt), LOST);
        }
        assert_eq!(owner.verify(Ownership::InDoubt), LOST);
        assert_eq!(former.verify(Ownership::InDoubt), FENCED);
    }
}

fn delete_again(deletion: Deletion) -> StorageWrite {
    StorageWrite::DeleteAgain { session: session(), deletion }
}

pub(crate) fn repeated_deletion_succeeds_although_the_takeover_was_lost<S: ReplicatedStore>() {
    let (mut store, [mut first, mut second]) = start_with_session::<S>(0);
    store.stall_replica();
    second.take_over_from(&first);
    let history = second.history(session()).cloned();
    assert_eq!(second.write(StorageWrite::Delete(session())), None);
    store.fail_over();

    assert_eq!(second.write(delete_again(Deletion::default())), FENCED);
    assert_eq!(second.write(delete_again(Deletion { history, is_final: false })), None);
    assert_eq!(first.update(2), FENCED);
    assert_eq!(first.acquire(session(), ALLOW_TAKEOVER), Ok(AcquireOutcome::Missing));
}

pub(crate) fn only_a_final_deletion_ends_a_diverged_history<S: ReplicatedStore>() {
    let (mut store, [mut first, mut second]) = start_with_session::<S>(0);
    store.stall_replica();
    let history = first.history(session()).cloned();
    assert_eq!(first.write(StorageWrite::Delete(session())), None);
    store.fail_over();
    second.take_over_from(&first);

    let expiry = Deletion { history: history.clone(), is_final: false };
    assert_eq!(first.write(delete_again(expiry)), FENCED);
    assert_eq!(second.update(2), None);

    assert_eq!(first.write(delete_again(Deletion { history, is_final: true })), None);
    assert_eq!(second.verify(Ownership::Confirmed), FENCED);
    let discarded = VersionRange { after: SystemVersion(1), last: SystemVersion(2) };
    assert_eq!(second.take_discarded(), [(session(), discarded)]);
}

pub(crate) fn failed_acquisition_does_not_fence_the_owner_itself<S: ReplicatedStore>() {
    let (mut store, [mut owner, _]) = start_with_session::<S>(1);
    store.stall_replica();
    assert!(owner.acquire(session(), NO_TAKEOVER).is_err());
    store.resume_replica();

    assert_eq!(owner.verify(Ownership::Confirmed), None);
    assert_eq!(owner.verify(Ownership::Confirmed), None);
    assert_eq!(owner.sessions().unwrap(), [session()]);
    let stored = owner.acquire(session(), NO_TAKEOVER).unwrap().acquired().unwrap();
    assert_eq!(stored.updates, [vec![1; 3]]);
}

pub(crate) fn name_of_a_deleted_session_is_not_listed<S: ReplicatedStore>() {
    let (_store, [mut first, mut second]) = start_with_session::<S>(1);
    let (name, _) = bind("grid");
    first.names(&[bind("grid")]).unwrap();
    assert_eq!(second.persistent_names(&name.tenant).unwrap().len(), 1);

    assert_eq!(first.write(StorageWrite::Delete(session())), None);
    assert_eq!(second.persistent_names(&name.tenant).unwrap(), []);
    assert_eq!(second.names(&[(name, None)]).unwrap(), [None]);
}
