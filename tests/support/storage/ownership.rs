//! The contract of every `Cluster`. Redis and the simulated store run the same tests.
//!
//! [`weir_policy::claim`] and [`weir_policy::ownership`] state the rules: a session has one owner per epoch,
//! nothing counts before the replicas have it, and an owner that finds a durable version missing stops.

use std::ops::{Deref, DerefMut};

use weir_policy::access::Tenant;
use weir_policy::durability::epoch_start;
use weir_policy::formats::{FORMATS, FormatRange};
use weir_policy::ids::{SessionId, SessionName, SystemVersion};
use weir_policy::names::{Binding, NameChange, NameKey};
use weir_store::{
    AcquireOutcome, Cluster, Contact, LeaseStore, SessionLog, StorageError, StorageWrite,
    StoredSession,
};

use super::{ALLOW_TAKEOVER, NO_TAKEOVER, checkpoint_write, update_write, write_error};

/// A primary with a replica. Leases do not expire during a test.
pub(crate) trait ReplicatedStore {
    /// Starts a store whose writes wait for so many `replicas`.
    fn start(replicas: u8) -> Self;
    /// Connects a new process of `node`, whose version has `formats`.
    fn open(&mut self, node: u16, formats: FormatRange) -> Box<dyn SessionLog>;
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
            checkpoint_follows_an_unacknowledged_write_whether_or_not_that_has_arrived,
            renewal_reports_a_failover_and_an_erasure,
            takeovers_and_a_deletion_by_other_nodes_are_no_loss,
            erased_session_is_lost_and_not_written_again,
            session_on_a_stale_replica_is_lost_and_stays_behind_until_it_is_deleted,
            updates_after_a_lost_takeover_are_a_loss,
            loss_does_not_stop_a_later_epoch_of_another_node,
            two_owners_of_one_epoch_both_stop,
            rollback_without_a_missing_version_is_no_loss,
            lost_takeover_of_a_session_that_its_owner_has_continued_is_no_loss,
            inherited_updates_are_lost_although_their_writer_has_started_again,
            marker_fences_a_first_checkpoint_and_spares_a_stored_session,
            marker_of_a_missing_session_does_not_hide_its_loss,
            full_store_permits_takeovers_confirmations_and_deletions,
            names_of_deleted_and_missing_sessions_are_not_listed,
            format_rises_only_without_an_earlier_node_and_then_keeps_it_out,
            raised_format_counts_only_once_it_survives_a_failover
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

const FENCED: Option<StorageError> = Some(StorageError::Fenced);
const LOST: Option<StorageError> = Some(StorageError::Lost);

/// A call in which the owner of the first epoch compares its session with the store.
#[derive(Debug, Clone, Copy)]
enum Comparison {
    Update,
    Checkpoint,
    Verification,
    /// The owner restores its evicted session.
    Acquisition,
    Release,
}

const COMPARISONS: [Comparison; 5] = [
    Comparison::Update,
    Comparison::Checkpoint,
    Comparison::Verification,
    Comparison::Acquisition,
    Comparison::Release,
];

/// A process with a lease.
struct Member {
    storage: Box<dyn SessionLog>,
    leases: Box<dyn LeaseStore>,
    contact: Contact,
}

impl Member {
    fn join(store: &mut impl ReplicatedStore, node: u16) -> Self {
        Self::join_with(store, node, FORMATS)
    }

    fn join_with(store: &mut impl ReplicatedStore, node: u16, formats: FormatRange) -> Self {
        let mut storage = store.open(node, formats);
        let mut leases = storage.cluster().unwrap().take_leases().unwrap();
        let contact = leases.renew().unwrap().local.contact();
        Self { storage, leases, contact }
    }

    fn shared(&mut self) -> &mut dyn Cluster {
        self.storage.cluster().unwrap()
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

    /// Acquires the session, which no other node may be running.
    fn restore(&mut self) -> StoredSession {
        self.acquire(session(), NO_TAKEOVER).unwrap().acquired().unwrap()
    }

    /// Commits `write`. Like the next three methods, returns the error for the session, or `None` on
    /// success.
    fn write(&mut self, write: StorageWrite) -> Option<StorageError> {
        write_error(&mut *self.storage, write)
    }

    fn update(&mut self, version: u64) -> Option<StorageError> {
        self.write(update_write(session(), version))
    }

    fn verify(&mut self) -> Option<StorageError> {
        self.shared().verify_owned().unwrap().remove(&session())
    }

    fn compare(&mut self, comparison: Comparison) -> Option<StorageError> {
        match comparison {
            Comparison::Update => self.update(3),
            Comparison::Checkpoint => self.write(checkpoint_at(3)),
            Comparison::Verification => self.verify(),
            Comparison::Acquisition => self.acquire(session(), NO_TAKEOVER).err(),
            Comparison::Release => self.shared().release(session()).err(),
        }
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

/// Returns a checkpoint of the first epoch, whose record is `[version]`.
fn checkpoint_at(version: u8) -> StorageWrite {
    let record = vec![version];
    let version = SystemVersion(version.into());
    StorageWrite::Checkpoint { session: session(), epoch: 0, version, record, archive: None }
}

/// Returns the records of the updates that have produced `versions`.
fn records(versions: &[u64]) -> Vec<Vec<u8>> {
    versions.iter().map(|&version| update_write(session(), version).record().to_vec()).collect()
}

/// Returns a store and two members. The first owns the session, at version 1.
fn start_with_session<S: ReplicatedStore>(replicas: u8) -> (S, [Member; 2]) {
    let mut store = S::start(replicas);
    let [mut first, second] = [1, 2].map(|node| Member::join(&mut store, node));
    first.commit(&[checkpoint_write(session(), 0), update_write(session(), 1)]).unwrap();
    (store, [first, second])
}

/// Works like [`start_with_session`], but the store has acknowledged version 2 too, and then lost it.
fn start_with_stale_store<S: ReplicatedStore>() -> (S, [Member; 2]) {
    let (mut store, [mut first, second]) = start_with_session::<S>(0);
    store.stall_replica();
    assert_eq!(first.update(2), None);
    store.fail_over();
    (store, [first, second])
}

fn name_key(name: &str) -> NameKey {
    NameKey { tenant: Tenant::default(), name: SessionName::new(name).unwrap() }
}

/// Returns the change that gives a persistent session a name.
fn bind(name: &str, session: SessionId) -> (NameKey, Option<NameChange>) {
    let binding = Binding { session, request_digest: 0, is_persistent: true };
    (name_key(name), Some(NameChange::Bind(binding)))
}

pub(crate) fn takeover_fences_the_previous_owner<S: ReplicatedStore>() {
    let (mut store, [mut first, mut second]) = start_with_session::<S>(1);
    let other = SessionId::from_random_bits(2);
    first.commit(&[checkpoint_write(other, 0)]).unwrap();
    let owner = first.contact.address;
    assert_eq!(second.acquire(session(), ALLOW_TAKEOVER), Ok(AcquireOutcome::OwnedBy(owner)));

    second.revoke(&first);
    assert_eq!(second.acquire(session(), NO_TAKEOVER), Ok(AcquireOutcome::RetryLater));
    let mut orphans = second.shared().orphans(8).unwrap();
    orphans.sort_unstable();
    assert_eq!(orphans, [session(), other]);

    let stored = second.take_over_from(&first);
    assert_eq!((stored.epoch, stored.updates), (1, records(&[1])));
    assert_eq!(second.shared().orphans(8).unwrap(), [other]);

    // The first node resumes, and still owns the other session.
    assert_eq!(first.write(update_write(other, 2)), None);
    assert_eq!(first.update(2), FENCED);
    assert_eq!(first.write(checkpoint_at(2)), FENCED);
    assert_eq!(first.write(StorageWrite::Delete(session())), FENCED);
    let version = epoch_start(1) + 3;
    assert_eq!(second.update(version), None);
    assert!(!first.leases.renew().unwrap().was_held);
    assert!(first.shared().verify_owned().unwrap().is_empty());

    // A later process at the owner's address fences the earlier one.
    let mut restarted = Member::join(&mut store, 2);
    assert_eq!(restarted.sessions().unwrap(), [session()]);
    let stored = restarted.restore();
    assert_eq!((stored.epoch, stored.updates), (2, records(&[1, version])));
    assert!(second.update(version + 1).is_some());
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
    assert_eq!(other.leases.renew().unwrap().peers[0].key, current.contact.key);
    other.revoke(&current);
    assert!(other.leases.renew().unwrap().peers.is_empty());
}

pub(crate) fn nothing_counts_before_a_replica_has_it<S: ReplicatedStore>() {
    let (mut store, [mut first, mut second]) = start_with_session::<S>(1);
    let [deleted, created, missing] = [2, 3, 4].map(SessionId::from_random_bits);
    first.commit(&[checkpoint_write(deleted, 0)]).unwrap();
    first.shared().names(&[bind("grid", session())]).unwrap();

    store.stall_replica();
    assert!(first.leases.renew().is_err());
    assert!(first.shared().verify_owned().is_err());
    assert!(first.commit(&[checkpoint_write(created, 0), StorageWrite::Delete(deleted)]).is_err());
    let release = (name_key("grid"), Some(NameChange::Release(session())));
    assert!(first.shared().names(&[release]).is_err());
    assert!(first.shared().delete_if_missing(missing).is_err());
    second.revoke(&first);
    assert!(second.acquire(session(), ALLOW_TAKEOVER).is_err());

    // All that has counted is still true.
    store.fail_over();
    assert!(first.shared().verify_owned().unwrap().is_empty());
    assert_eq!(first.update(2), None);
    assert!(first.shared().names(&[(name_key("grid"), None)]).unwrap()[0].is_some());
    assert_eq!(second.update(epoch_start(1) + 1), FENCED);
}

pub(crate) fn failed_acquisition_does_not_fence_the_owner_itself<S: ReplicatedStore>() {
    let (mut store, [mut owner, _]) = start_with_session::<S>(1);
    store.stall_replica();
    assert!(owner.acquire(session(), NO_TAKEOVER).is_err());
    store.resume_replica();

    assert_eq!(owner.verify(), None);
    assert_eq!(owner.sessions().unwrap(), [session()]);
    assert_eq!(owner.restore().updates, records(&[1]));
}

pub(crate) fn checkpoint_follows_an_unacknowledged_write_whether_or_not_that_has_arrived<
    S: ReplicatedStore,
>() {
    for has_arrived in [true, false] {
        let (mut store, [mut owner, _]) = start_with_session::<S>(1);
        store.stall_replica();
        assert!(owner.update(2).is_some_and(|error| !error.ends_ownership()));
        if has_arrived {
            store.resume_replica();
        } else {
            store.fail_over();
            // This would leave a gap.
            assert_eq!(owner.update(3), Some(StorageError::NeedsCheckpoint));
        }

        assert_eq!(owner.verify(), None);
        assert_eq!([owner.write(checkpoint_at(3)), owner.update(4)], [None, None]);
        let stored = owner.restore();
        assert_eq!((stored.checkpoint, stored.updates), (vec![3], records(&[4])));
        assert!(!stored.is_behind);
    }
}

pub(crate) fn renewal_reports_a_failover_and_an_erasure<S: ReplicatedStore>() {
    let (mut store, [mut member, _]) = start_with_session::<S>(1);
    let mut renew = || {
        let renewal = member.leases.renew().unwrap();
        (renewal.has_store_changed, renewal.was_held, renewal.was_erased)
    };
    assert_eq!(renew(), (false, true, false));

    store.stall_replica();
    store.fail_over();
    assert_eq!(renew(), (true, true, false));

    store.erase();
    assert_eq!(renew(), (true, false, true));
}

pub(crate) fn takeovers_and_a_deletion_by_other_nodes_are_no_loss<S: ReplicatedStore>() {
    for comparison in COMPARISONS {
        let (mut store, [mut first, mut second]) = start_with_session::<S>(1);
        let mut third = Member::join(&mut store, 3);
        second.take_over_from(&first);
        assert_eq!(second.update(epoch_start(1) + 1), None);
        third.take_over_from(&second);
        assert_eq!(third.update(epoch_start(2) + 1), None);

        let expected = match comparison {
            Comparison::Update | Comparison::Checkpoint | Comparison::Verification => FENCED,
            Comparison::Acquisition | Comparison::Release => None,
        };
        assert_eq!(first.compare(comparison), expected, "{comparison:?}");
        assert_eq!(third.write(StorageWrite::Delete(session())), None);
        assert_eq!(second.verify(), FENCED);
    }
}

pub(crate) fn erased_session_is_lost_and_not_written_again<S: ReplicatedStore>() {
    for comparison in COMPARISONS {
        let (mut store, [mut owner, mut other]) = start_with_session::<S>(1);
        store.erase();
        assert_eq!(owner.compare(comparison), LOST, "{comparison:?}");

        // The loss is reported once.
        assert_eq!([owner.verify(), owner.update(4)], [None, FENCED]);
        assert_eq!(owner.acquire(session(), ALLOW_TAKEOVER), Ok(AcquireOutcome::Missing));
        assert_eq!(other.shared().all_sessions(), Ok(vec![]));
    }
}

pub(crate) fn session_on_a_stale_replica_is_lost_and_stays_behind_until_it_is_deleted<
    S: ReplicatedStore,
>() {
    for comparison in COMPARISONS {
        let (_store, [mut owner, mut other]) = start_with_stale_store::<S>();
        assert_eq!(owner.compare(comparison), LOST, "{comparison:?}");
        assert_eq!([owner.verify(), owner.update(4)], [None, FENCED]);

        let read = other.read(session()).unwrap().unwrap();
        let acquired = other.restore();
        other.shared().release(session()).unwrap();
        for stored in [read, acquired, owner.restore()] {
            assert!(stored.is_behind, "{comparison:?}");
            assert_eq!((stored.checkpoint, stored.updates), (vec![9; 4], records(&[1])));
        }

        assert_eq!(owner.write(StorageWrite::Delete(session())), None);
        assert_eq!(other.read(session()), Ok(None));
    }
}

pub(crate) fn updates_after_a_lost_takeover_are_a_loss<S: ReplicatedStore>() {
    let (mut store, [mut former, mut owner]) = start_with_session::<S>(0);
    store.stall_replica();
    owner.take_over_from(&former);
    assert_eq!(owner.update(epoch_start(1) + 1), None);
    store.fail_over();

    assert_eq!(owner.verify(), LOST);
    // The store had the former owner as the current one, who must not continue from the older state.
    assert!(former.update(2).is_some_and(|error| error.ends_ownership()));
    let stored = former.restore();
    assert_eq!((stored.is_behind, stored.updates), (true, records(&[1])));
}

pub(crate) fn loss_does_not_stop_a_later_epoch_of_another_node<S: ReplicatedStore>() {
    for comparison in COMPARISONS {
        let (_store, [mut first, mut second]) = start_with_stale_store::<S>();
        second.take_over_from(&first);
        let versions = [1, epoch_start(1) + 7, epoch_start(1) + 8];
        assert_eq!(second.update(versions[1]), None);

        // The stored version is later than the lost one, but does not contain it.
        assert_eq!(first.compare(comparison), LOST, "{comparison:?}");
        assert_eq!(second.update(versions[2]), None);
        let stored = second.restore();
        assert_eq!((stored.is_behind, stored.updates), (false, records(&versions)));
    }
}

pub(crate) fn two_owners_of_one_epoch_both_stop<S: ReplicatedStore>() {
    let (mut store, [first, mut second]) = start_with_session::<S>(0);
    let mut third = Member::join(&mut store, 3);
    let version = epoch_start(1) + 1;
    store.stall_replica();
    second.take_over_from(&first);
    assert_eq!(second.update(version), None);
    store.fail_over();
    third.take_over_from(&first);
    assert_eq!(third.update(version), None);

    assert_eq!([second.update(version + 1), third.update(version + 1)], [LOST, LOST]);
    assert!(second.restore().is_behind);
}

pub(crate) fn rollback_without_a_missing_version_is_no_loss<S: ReplicatedStore>() {
    // The store loses a takeover.
    let (mut store, [mut first, mut second]) = start_with_session::<S>(0);
    store.stall_replica();
    second.take_over_from(&first);
    store.fail_over();
    assert_eq!([second.verify(), first.verify(), first.update(2)], [FENCED, None, None]);

    // The store loses a checkpoint of the version that it has.
    let (mut store, [mut owner, _]) = start_with_session::<S>(0);
    store.stall_replica();
    assert_eq!(owner.write(checkpoint_at(1)), None);
    store.fail_over();
    assert_eq!(owner.verify(), FENCED);
    let stored = owner.restore();
    assert_eq!((stored.is_behind, stored.updates), (false, records(&[1])));
}

pub(crate) fn lost_takeover_of_a_session_that_its_owner_has_continued_is_no_loss<
    S: ReplicatedStore,
>() {
    for is_restored in [false, true] {
        let (mut store, [mut owner, mut isolated]) = start_with_session::<S>(0);
        store.stall_replica();
        isolated.take_over_from(&owner);
        store.fail_over();
        assert_eq!(owner.update(2), None);
        if is_restored {
            owner.restore();
            assert_eq!(owner.update(epoch_start(1) + 1), None);
        }

        assert_eq!([isolated.verify(), owner.verify()], [FENCED, None]);
    }
}

pub(crate) fn inherited_updates_are_lost_although_their_writer_has_started_again<
    S: ReplicatedStore,
>() {
    let (mut store, [mut first, mut second]) = start_with_session::<S>(0);
    store.stall_replica();
    assert_eq!(first.update(2), None);
    second.take_over_from(&first);
    assert_eq!(first.verify(), FENCED);
    store.fail_over();

    assert_eq!(first.restore().updates, records(&[1]));
    assert_eq!(first.update(epoch_start(1) + 1), None);
    assert_eq!(second.verify(), LOST);
}

pub(crate) fn marker_fences_a_first_checkpoint_and_spares_a_stored_session<S: ReplicatedStore>() {
    let (_store, [mut creator, mut other]) = start_with_session::<S>(1);
    let late = SessionId::from_random_bits(2);
    for _ in 0..2 {
        assert_eq!(other.shared().delete_if_missing(late), Ok(true));
    }
    assert_eq!(creator.write(checkpoint_write(late, 0)), FENCED);
    assert_eq!(other.acquire(late, ALLOW_TAKEOVER), Ok(AcquireOutcome::Missing));

    other.revoke(&creator);
    for member in [&mut creator, &mut other] {
        assert_eq!(member.shared().delete_if_missing(session()), Ok(false));
    }
    creator.shared().release(session()).unwrap();
    assert_eq!(other.shared().delete_if_missing(session()), Ok(false));
    assert_eq!(other.restore().updates, records(&[1]));
}

pub(crate) fn marker_of_a_missing_session_does_not_hide_its_loss<S: ReplicatedStore>() {
    let (mut store, [mut owner, mut other]) = start_with_session::<S>(1);
    store.erase();
    for _ in 0..2 {
        assert_eq!(other.shared().delete_if_missing(session()), Ok(true));
    }
    assert_eq!(owner.verify(), LOST);
}

pub(crate) fn full_store_permits_takeovers_confirmations_and_deletions<S: ReplicatedStore>() {
    let (mut store, [mut first, mut second]) = start_with_session::<S>(1);
    let [created, missing] = [2, 3].map(SessionId::from_random_bits);
    store.fill();
    assert_eq!(first.update(2), Some(StorageError::Full));
    assert_eq!(second.write(checkpoint_write(created, 0)), Some(StorageError::Full));

    assert!(first.leases.renew().unwrap().is_full);
    assert_eq!(first.verify(), None);
    assert_eq!(second.take_over_from(&first).updates, records(&[1]));
    assert_eq!([first.verify(), second.verify()], [FENCED, None]);
    assert_eq!(second.write(StorageWrite::Delete(session())), None);
    assert_eq!(second.shared().delete_if_missing(missing), Ok(true));

    store.make_room();
    assert_eq!(second.write(checkpoint_write(created, 0)), None);
    assert_eq!(first.shared().all_sessions(), Ok(vec![created]));
}

pub(crate) fn names_of_deleted_and_missing_sessions_are_not_listed<S: ReplicatedStore>() {
    let (_store, [mut first, mut second]) = start_with_session::<S>(1);
    let created = SessionId::from_random_bits(2);
    first.shared().names(&[bind("grid", session()), bind("new", created)]).unwrap();
    let mut listed = || {
        let names = second.shared().persistent_names(&Tenant::default()).unwrap();
        Vec::from_iter(names.into_iter().map(|(_, binding)| binding.session))
    };
    assert_eq!(listed(), [session()]);

    assert_eq!(first.write(StorageWrite::Delete(session())), None);
    assert_eq!(listed(), []);
    assert_eq!(first.shared().names(&[(name_key("grid"), None)]), Ok(vec![None]));

    // The listing has left the name of the session that was still being created.
    assert_eq!(first.write(checkpoint_write(created, 0)), None);
    assert_eq!(listed(), [created]);
}

/// The formats of the next version, which works with this one.
const NEXT_VERSION: FormatRange = FormatRange { newest: FORMATS.newest + 1, ..FORMATS };

pub(crate) fn format_rises_only_without_an_earlier_node_and_then_keeps_it_out<
    S: ReplicatedStore,
>() {
    let mut store = S::start(1);
    let mut earlier = Member::join(&mut store, 1);
    let mut later = Member::join_with(&mut store, 2, NEXT_VERSION);
    let next = NEXT_VERSION.newest;

    let renewal = earlier.leases.renew().unwrap();
    assert_eq!((renewal.required_format, renewal.peers[0].formats), (FORMATS.oldest, NEXT_VERSION));
    assert_eq!(later.require_format(next), Ok(FORMATS.oldest));

    // While no feature is used, a node of the earlier version can lose its lease and return.
    later.revoke(&earlier);
    earlier.leases.renew().unwrap();
    assert_eq!(later.require_format(next), Ok(FORMATS.oldest));

    later.revoke(&earlier);
    store.fill();
    assert_eq!(later.require_format(next), Ok(next));
    assert_eq!(later.require_format(FORMATS.oldest), Ok(next));
    assert!(earlier.leases.renew().is_err());
    let renewal = later.leases.renew().unwrap();
    assert_eq!((renewal.required_format, renewal.peers), (next, vec![]));
}

pub(crate) fn raised_format_counts_only_once_it_survives_a_failover<S: ReplicatedStore>() {
    let mut store = S::start(1);
    let mut later = Member::join_with(&mut store, 1, NEXT_VERSION);
    let next = NEXT_VERSION.newest;

    store.stall_replica();
    // The second attempt finds the format raised, but only on the primary.
    assert!(later.require_format(next).is_err() && later.require_format(next).is_err());

    store.resume_replica();
    assert_eq!(later.require_format(next), Ok(next));
    store.fail_over();
    assert_eq!(later.leases.renew().unwrap().required_format, next);
}
