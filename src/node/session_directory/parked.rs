//! Sessions that are in the store alone, those on their way there, and those on their way back.
//!
//! The first request for a parked session fetches it from the store. All later requests wait for that one fetch.

use actix::{AsyncContext, Context, Handler, MessageResult};
use tokio::sync::oneshot;

use crate::ids::SessionId;
use crate::node::messages::{
    Arrival, Deletion, FetchAbandoned, FetchDuty, FetchFailed, Found, GetParkedStatus, LeaveParked,
    NoRoom, NotFetched, SessionReplaced,
};
use crate::node::session_directory::{Entry, SessionDirectory};
use crate::policy::admission::Overload;
use crate::protocol::status::SessionStatus;
use crate::runtime::event::{Event, SessionRemoved};
use crate::runtime::moment::Moment;
use crate::session::messages::{ForgetKept, Park, ParkedSession, SessionRests};

/// A session that is in the store alone.
pub struct Parked {
    /// When it left; none for one that has not been here since the node started.
    status: Option<Box<SessionStatus>>,
    /// None for one that may be another node's, or nobody's.
    expires: Option<Moment>,
    /// Somebody fetches it, and these wait for it.
    fetching: Option<Travellers>,
    /// Why it has left, or what came of the last try to fetch it.
    no_room: Option<NoRoom>,
}

/// Who waits until a session has come to where it goes.
#[derive(Default)]
pub struct Travellers(Vec<oneshot::Sender<Result<(), NotFetched>>>);

impl Travellers {
    /// One more.
    pub fn join(&mut self) -> Arrival {
        // Who has gone meanwhile needs no place.
        self.0.retain(|traveller| !traveller.is_closed());
        let (traveller, arrival) = oneshot::channel();
        self.0.push(traveller);
        arrival
    }

    fn tell(self, outcome: &Result<(), NotFetched>) {
        for traveller in self.0 {
            let _ = traveller.send(outcome.clone());
        }
    }
}

impl SessionDirectory {
    /// Tells the idle session that holds most to leave for the store.
    pub(super) fn park_largest_idle(&mut self) {
        let idle = self.sessions.values_mut().filter(|entry| entry.is_parkable());
        if let Some(largest) = idle.max_by_key(|entry| (entry.memory_bytes, entry.opening)) {
            largest.parking = Some(Travellers::default());
            largest.handle.park.do_send(Park);
            let session = largest.handle.session;
            self.update_index(session);
        }
    }

    /// A session has left for the store.
    pub(super) fn note_parked(&mut self, session: SessionId, parked: ParkedSession) {
        let Some(entry) = self.sessions.get_mut(&session) else { return };
        let travellers = entry.parking.take().unwrap_or_default();
        let Entry { stopped_at_bytes, is_deleted, .. } = *entry;
        let memory_bytes = (parked.status.memory_usage_mb * 1e6) as u64;
        self.environment.recorder.record(Event::SessionEvicted { session, memory_bytes });
        self.forget(session);
        if is_deleted {
            // It had left by itself when it was told.
            return self.forget_kept.iter().for_each(|store| store.do_send(ForgetKept(session)));
        }
        let ParkedSession { status, expires_after } = parked;
        let expires = self.environment.clock.now().after(expires_after);
        // It is not read again before a node has room for what it had grown to.
        let no_room = stopped_at_bytes.map(|needed_bytes| {
            let limit_bytes = self.capacity.max_memory_bytes;
            let free_bytes = limit_bytes.saturating_sub(self.memory_bytes);
            let overload = Overload::Memory { needed_bytes, free_bytes, limit_bytes };
            NoRoom { tenant: status.tenant.clone(), needed_bytes, overload }
        });
        let status = Some(Box::new(status));
        self.parked
            .insert(session, Parked { status, expires: Some(expires), fetching: None, no_room });
        travellers.tell(&Ok(()));
    }

    /// Another node goes on with a session. What a worker still has of it is free within moments.
    pub(super) fn note_moved(&mut self, session: SessionId) {
        let travellers = self.sessions.get_mut(&session).and_then(|entry| entry.parking.take());
        self.forget(session);
        travellers.unwrap_or_default().tell(&Ok(()));
    }

    /// A session that was to leave stays, or has ended.
    pub(super) fn note_not_parked(&mut self, session: SessionId) {
        if let Some(travellers) =
            self.sessions.get_mut(&session).and_then(|entry| entry.parking.take())
        {
            self.update_index(session);
            travellers.tell(&Ok(()));
        }
    }

    pub(super) fn find_parked(&mut self, session: SessionId, ctx: &mut Context<Self>) -> Found {
        if self.let_go.is_some() && !self.is_draining && !self.unreadable.contains(&session) {
            // It may be there, though it never was here.
            let unknown = || Parked { status: None, expires: None, fetching: None, no_room: None };
            self.parked.entry(session).or_insert_with(unknown);
        }
        let is_unsure = self.let_go.is_some() && self.is_draining;
        let Some(parked) = self.parked.get_mut(&session) else {
            return if is_unsure { Found::Draining } else { Found::Nowhere };
        };
        let is_new = parked.fetching.is_none();
        let duty = is_new
            .then(|| FetchDuty::new(session, parked.no_room.take(), ctx.address().recipient()));
        let arrival = parked.fetching.get_or_insert_default().join();
        Found::OnItsWay { arrival, duty }
    }

    pub(super) fn delete_parked(&mut self, session: SessionId) -> Deletion {
        match self.parked.get_mut(&session) {
            None => Deletion::Nowhere,
            Some(Parked { fetching: Some(travellers), .. }) => {
                Deletion::OnItsWay(travellers.join())
            }
            Some(Parked { fetching: None, .. }) => {
                self.forget_parked(session, SessionRemoved::Deleted);
                Deletion::Done
            }
        }
    }

    /// Nothing of it is kept any more.
    fn forget_parked(&mut self, session: SessionId, cause: SessionRemoved) {
        self.parked.remove(&session);
        if let Some(store) = &self.forget_kept {
            store.do_send(ForgetKept(session));
        }
        self.environment.recorder.record(Event::SessionRemoved { session, cause });
    }

    pub(super) fn forget_expired_parked(&mut self, now: Moment) {
        self.parked.retain(|_, parked| parked.fetching.is_some() || parked.expires.is_some());
        let is_over = |parked: &Parked| {
            parked.fetching.is_none() && parked.expires.is_some_and(|expires| now >= expires)
        };
        let over: Vec<SessionId> = self
            .parked
            .iter()
            .filter(|(_, parked)| is_over(parked))
            .map(|(&session, _)| session)
            .collect();
        for session in over {
            self.forget_parked(session, SessionRemoved::Expired);
        }
    }

    /// Sessions that left, by name.
    pub(super) fn parked_statuses(&self) -> Vec<SessionStatus> {
        self.parked.values().filter_map(|parked| parked.status.as_deref().cloned()).collect()
    }
}

impl Handler<SessionRests> for SessionDirectory {
    type Result = ();

    fn handle(&mut self, rests: SessionRests, _: &mut Self::Context) {
        let SessionRests { session, is_idle } = rests;
        let Some(entry) = self.sessions.get_mut(&session) else { return };
        entry.is_idle = is_idle;
        if !is_idle {
            self.note_not_parked(session);
        }
        self.settle_growth();
        self.settle_openings();
    }
}

impl Handler<SessionReplaced> for SessionDirectory {
    type Result = ();

    fn handle(&mut self, SessionReplaced(session): SessionReplaced, _: &mut Self::Context) {
        // Who fetches it just now hears where it is.
        if self.parked.get(&session).is_some_and(|parked| parked.fetching.is_none()) {
            self.parked.remove(&session);
        }
    }
}

impl Handler<GetParkedStatus> for SessionDirectory {
    type Result = MessageResult<GetParkedStatus>;

    fn handle(&mut self, asked: GetParkedStatus, _: &mut Self::Context) -> Self::Result {
        MessageResult(self.parked.get(&asked.0).and_then(|parked| parked.status.clone()))
    }
}

impl Handler<LeaveParked> for SessionDirectory {
    type Result = ();

    fn handle(&mut self, leave: LeaveParked, _: &mut Self::Context) {
        let LeaveParked { session, expires_after } = leave;
        let expires = self.environment.clock.now().after(expires_after);
        let parked = Parked { status: None, expires: Some(expires), fetching: None, no_room: None };
        self.parked.insert(session, parked);
    }
}

impl Handler<FetchAbandoned> for SessionDirectory {
    type Result = ();

    fn handle(&mut self, FetchAbandoned(session): FetchAbandoned, _: &mut Self::Context) {
        if let Some(parked) = self.parked.get_mut(&session) {
            // Those who wait hear that nobody answers, and ask again.
            parked.fetching = None;
        }
    }
}

impl Handler<FetchFailed> for SessionDirectory {
    type Result = ();

    fn handle(&mut self, failed: FetchFailed, _: &mut Self::Context) {
        let FetchFailed { session, fault } = failed;
        let Some(parked) = self.parked.get_mut(&session) else { return };
        let travellers = parked.fetching.take();
        match &fault {
            NotFetched::NoRoom(no_room) => parked.no_room = Some(no_room.clone()),
            NotFetched::Refused(_) | NotFetched::Store(_) => {}
            NotFetched::Expired => self.forget_parked(session, SessionRemoved::Expired),
            // What is kept of it is left as it is.
            NotFetched::Unreadable(_) => {
                self.parked.remove(&session);
                self.unreadable.extend(self.let_go.as_ref().map(|_| session));
            }
            NotFetched::Missing | NotFetched::Elsewhere(_) => drop(self.parked.remove(&session)),
        }
        if let Some(travellers) = travellers {
            travellers.tell(&Err(fault));
        }
    }
}
