//! Updates on their way into their sessions. Those of a session go together, as soon as its last ones are answered,
//! whatever others are at: a session that takes its time holds nobody up until there are too many updates without an
//! answer, and one that has fallen behind gets all that waits for it at once. Answers are given in the order of the
//! updates.
//!
//! Sessions are not served in step, because one slow session then delayed all others. At twice the changes that two
//! cores can work in one by one, a node in step fell behind without end. Now it stays tens of milliseconds behind.

use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;

use crate::http::access::Access;
use crate::http::api::costs::feeds;
use crate::ids::SessionId;
use crate::node::{NodeError, Published};
use crate::policy::durability::Persistence;
use crate::protocol::costs::{CostAnswer, CostUpdate, ReadUpdate, Receipt, Target, Unreadable};
use crate::protocol::problem::{Problem, ProblemKind};
use crate::runtime::clock::Clock;
use crate::session::messages::{CostVerdicts, CostsUnavailable, OpenRefused};
use crate::session::solve::{CostVerdict, SourcedDelta};

/// No more updates are taken while this many have no answer,
const UPDATES_MAX: usize = 4_096;
/// or edits and faults of about this weight.
const WEIGHT_MAX: usize = 1 << 16;
/// A fault weighs as much as this many edits.
const FAULT_WEIGHT: usize = 8;
/// Sessions that are waited for at a time.
const OUT_MAX: usize = 64;
/// A session that is full is asked again after this time: a few of its quanta.
const TIME_BETWEEN_OFFERS: Duration = Duration::from_millis(5);
/// After this time all sessions are watched for their answers.
const UNWATCHED_MAX: Duration = Duration::from_millis(5);

/// What a session says of updates that it was sent.
type Verdicts = Result<CostVerdicts, CostsUnavailable>;

/// What a session or a feed says of them. A feed is queued for as a session is.
pub enum Delivered {
    Session(Verdicts),
    Feed(Result<Published, NodeError>),
}

/// Updates that have no answer yet, or come after one that has none.
#[derive(Default)]
pub struct PendingUpdates {
    slots: VecDeque<Slot>,
    /// Updates that came before those.
    taken: u64,
    weight: usize,
    queues: BTreeMap<Target, SessionQueue>,
    /// Sessions with something to be sent and nothing out, who has waited longest first.
    ready: VecDeque<Target>,
    /// Sessions with something to be sent that have not answered yet.
    behind: usize,
    /// Who was sent something last is last.
    out: Vec<SentBatch>,
    closed: Option<Problem>,
}

struct Slot {
    line: Option<u64>,
    receipt: Receipt,
    weight: usize,
    answer: Option<CostAnswer>,
}

/// What a session is to be sent next.
#[derive(Default)]
struct SessionQueue {
    updates: Vec<SourcedDelta>,
    /// Their numbers.
    numbers: Vec<u64>,
    is_out: bool,
}

/// What a session was sent.
struct SentBatch {
    target: Target,
    numbers: Vec<u64>,
    verdicts: LocalBoxFuture<'static, Delivered>,
}

/// An update that has its answer, with its line.
pub type Answered = (Option<u64>, Receipt, CostAnswer);

impl PendingUpdates {
    pub fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    pub fn has_room(&self) -> bool {
        self.slots.len() < UPDATES_MAX && self.weight < WEIGHT_MAX
    }

    /// Appends an update, or the refusal of one.
    pub fn push(&mut self, line: Option<u64>, read: ReadUpdate) {
        let number = self.taken + self.slots.len() as u64;
        let (receipt, weight, answer) = match read {
            Ok(CostUpdate { target, delta, report, source, reach, receipt }) => {
                let update = SourcedDelta { delta, report, source, reach };
                let weight = update.edits();
                let queue = self.queues.entry(target.clone()).or_default();
                match (queue.updates.is_empty(), queue.is_out) {
                    (true, true) => self.behind += 1,
                    (true, false) => self.ready.push_back(target),
                    (false, _) => {}
                }
                queue.updates.push(update);
                queue.numbers.push(number);
                (receipt, weight, None)
            }
            Err(unreadable) => {
                let Unreadable { receipt, problem } = *unreadable;
                let weight = FAULT_WEIGHT * (1 + problem.errors.len());
                (receipt, weight, Some(CostAnswer::Rejected(Box::new(problem))))
            }
        };
        self.weight += weight;
        self.slots.push_back(Slot { line, receipt, weight, answer });
    }

    /// Sends what may go, by `deliver`.
    pub fn send(
        &mut self,
        mut deliver: impl FnMut(Target, Vec<SourcedDelta>) -> LocalBoxFuture<'static, Delivered>,
    ) {
        while self.out.len() < OUT_MAX
            && let Some(target) = self.ready.pop_front()
        {
            let queue = self.queues.entry(target.clone()).or_default();
            queue.is_out = true;
            let updates = std::mem::take(&mut queue.updates);
            let numbers = std::mem::take(&mut queue.numbers);
            let verdicts = deliver(target.clone(), updates);
            self.out.push(SentBatch { target, numbers, verdicts });
        }
    }

    /// Resolves when a session has answered; never while none is asked. Cancel safe.
    pub async fn answered(&mut self, clock: &Clock) {
        let mut unwatched = pin!(clock.sleep(UNWATCHED_MAX));
        let mut watches_all = false;
        poll_fn(|context| {
            let mut has_answer = self.poll(context, watches_all);
            if !(has_answer || watches_all || self.out.is_empty()) {
                watches_all = unwatched.poll_unpin(context).is_ready();
                has_answer = watches_all && self.poll(context, true);
            }
            if has_answer { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    /// Whether a session has answered. Who calls is woken by the session that was asked last, and by those that
    /// are to be sent more: when these have answered, the others mostly have, too, so that a task is woken once in
    /// place of once for each.
    fn poll(&mut self, context: &mut Context<'_>, watches_all: bool) -> bool {
        let mut unwatched = Context::from_waker(Waker::noop());
        let (mut at, mut has_answer) = (0, false);
        while at < self.out.len() {
            let is_last = at + 1 == self.out.len();
            let SentBatch { target, verdicts, .. } = &mut self.out[at];
            let has_more = || self.queues.get(target).is_some_and(|it| !it.updates.is_empty());
            let is_watched = watches_all || is_last || self.behind > 0 && has_more();
            match verdicts.poll_unpin(if is_watched { context } else { &mut unwatched }) {
                Poll::Pending => at += 1,
                Poll::Ready(verdicts) => {
                    let SentBatch { target, numbers, .. } = self.out.remove(at);
                    self.came_home(target, &numbers, verdicts);
                    has_answer = true;
                }
            }
        }
        has_answer
    }

    fn came_home(&mut self, target: Target, numbers: &[u64], delivered: Delivered) {
        if let Some(queue) = self.queues.get_mut(&target) {
            queue.is_out = false;
            match queue.updates.is_empty() {
                true => drop(self.queues.remove(&target)),
                false => {
                    self.behind -= 1;
                    self.ready.push_back(target);
                }
            }
        }
        match delivered {
            Delivered::Session(verdicts) => self.take_verdicts(numbers, verdicts),
            Delivered::Feed(published) => {
                for (at, number) in numbers.iter().enumerate() {
                    let slot = &mut self.slots[(number - self.taken) as usize];
                    slot.answer = Some(feeds::answer(&slot.receipt, at, &published));
                }
            }
        }
    }

    fn take_verdicts(&mut self, numbers: &[u64], verdicts: Verdicts) {
        let unavailable = verdicts.as_ref().err().copied();
        let (verdicts, standing) = match verdicts {
            Ok(CostVerdicts { verdicts, standing }) => (verdicts, standing),
            Err(_) => (vec![], None),
        };
        if let Some(closed) = unavailable
            && !matches!(
                closed,
                CostsUnavailable::TooManyPending { .. }
                    | CostsUnavailable::Unreachable(_)
                    | CostsUnavailable::Unsettled
                    | CostsUnavailable::Parked
                    | CostsUnavailable::StoreSilent
                    | CostsUnavailable::LeaseExpired
                    | CostsUnavailable::Refused(OpenRefused::Overloaded(_))
            )
        {
            self.closed.get_or_insert_with(|| closed.into());
        }
        let mut verdicts = verdicts.into_iter();
        for number in numbers {
            let slot = &mut self.slots[(number - self.taken) as usize];
            slot.answer = Some(match unavailable {
                Some(unavailable) => CostAnswer::Rejected(Box::new(unavailable.into())),
                None => answer(&slot.receipt, verdicts.next(), standing),
            });
        }
    }

    /// Updates that have their answers, up to the first that has none.
    pub fn take_answered(&mut self) -> Vec<Answered> {
        let mut answered = vec![];
        while let Some(Slot { line, receipt, weight, answer }) =
            self.slots.pop_front_if(|slot| slot.answer.is_some())
        {
            self.taken += 1;
            self.weight -= weight;
            answered.extend(answer.map(|answer| (line, receipt, answer)));
        }
        answered
    }

    /// Why one of the sessions takes no changes any more.
    pub fn take_closed(&mut self) -> Option<Problem> {
        self.closed.take()
    }

    /// Has all updates worked in. Those that find their session full are offered again for as long as `patience`
    /// lasts.
    pub async fn work_in(mut self, access: &Access, patience: Duration) -> Vec<Answered> {
        loop {
            self.send(|target, updates| deliver(access.clone(), target, updates, patience));
            if self.out.is_empty() {
                return self.take_answered();
            }
            self.answered(&access.clock).await;
        }
    }
}

/// Brings updates to their session or feed.
pub fn deliver(
    access: Access,
    target: Target,
    updates: Vec<SourcedDelta>,
    patience: Duration,
) -> LocalBoxFuture<'static, Delivered> {
    match target {
        Target::Session(session) => {
            offer(access, session, updates, patience).map(Delivered::Session).boxed_local()
        }
        Target::Feed(feed) => {
            async move { Delivered::Feed(access.node.publish(feed, updates).await) }.boxed_local()
        }
    }
}

/// Has a session work updates in, and offers them again while it is full and `patience` lasts.
async fn offer(
    access: Access,
    session: SessionId,
    updates: Vec<SourcedDelta>,
    patience: Duration,
) -> Verdicts {
    let (node, clock) = (&access.node, &access.clock);
    let began = clock.now();
    while clock.now().since(began) < patience {
        match node.apply_costs(session, updates.clone()).await {
            Err(CostsUnavailable::TooManyPending { .. }) => {
                clock.sleep(TIME_BETWEEN_OFFERS).await;
            }
            // It left while they were on their way to it, and is fetched for them now.
            Err(CostsUnavailable::Parked) => {}
            verdicts => return verdicts,
        }
    }
    node.apply_costs(session, updates).await
}

fn answer(
    receipt: &Receipt,
    verdict: Option<CostVerdict>,
    standing: Option<Persistence>,
) -> CostAnswer {
    let refused = |problem| CostAnswer::Rejected(Box::new(problem));
    match verdict {
        Some(CostVerdict::Accepted { system_version }) => {
            CostAnswer::Accepted(system_version, standing)
        }
        Some(CostVerdict::Duplicate { system_version }) => {
            CostAnswer::Duplicate(system_version, standing)
        }
        Some(CostVerdict::Refused(faults)) => refused(receipt.refusal(&faults)),
        Some(CostVerdict::NameTaken { system_version }) => {
            refused(receipt.name_taken(system_version))
        }
        Some(CostVerdict::TooOld(forgotten)) => refused(receipt.too_old(forgotten)),
        Some(CostVerdict::TooManyIds) => refused(receipt.too_many_ids()),
        Some(CostVerdict::Report(refusal)) => refused(receipt.report_refusal(refusal)),
        Some(CostVerdict::OutcomeUnknown) => refused(Problem {
            detail: "the answer of the session's server was lost: the update may have counted"
                .to_owned(),
            ..CostsUnavailable::Unsettled.into()
        }),
        Some(CostVerdict::Elsewhere(session, owner)) => {
            refused(CostsUnavailable::Elsewhere(session, owner).into())
        }
        None => refused(Problem::new(
            ProblemKind::Internal,
            "the session gave no verdict on this update",
        )),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::task::Wake;

    use tokio::sync::oneshot;

    use super::*;
    use crate::ids::SystemVersion;
    use crate::protocol::costs::read_line;

    /// Sessions that answer when the test has them do so.
    #[derive(Default)]
    struct Sessions {
        /// Who was sent how many updates, and what awaits the answer; in that order.
        asked: Vec<(u128, usize, oneshot::Sender<Verdicts>)>,
    }

    impl Sessions {
        fn deliver(
            &mut self,
            target: Target,
            updates: &[SourcedDelta],
        ) -> LocalBoxFuture<'static, Delivered> {
            let Target::Session(session) = target else { panic!("no feed was named") };
            let (sender, answer) = oneshot::channel();
            self.asked.push((session.bits(), updates.len(), sender));
            answer.map(|answer| Delivered::Session(answer.expect("the test answers"))).boxed_local()
        }

        /// The oldest question of this session is answered.
        fn answer(&mut self, session: u128) {
            let at = self.asked.iter().position(|asked| asked.0 == session).expect("it was asked");
            let (_, count, sender) = self.asked.remove(at);
            let accepted = CostVerdict::Accepted { system_version: SystemVersion(1) };
            let verdicts = CostVerdicts { verdicts: vec![accepted; count], standing: None };
            sender.send(Ok(verdicts)).expect("it is waited for");
        }

        fn asked(&self) -> Vec<(u128, usize)> {
            self.asked.iter().map(|(session, count, _)| (*session, *count)).collect()
        }
    }

    fn push(deliveries: &mut PendingUpdates, line: u64, session: u128) {
        let session = Some(SessionId::from_bits(session));
        let text = br#"{"delta_costs":{"indices":[0],"values":[1]}}"#;
        deliveries.push(Some(line), read_line(text, session));
    }

    fn lines(answered: &[Answered]) -> Vec<u64> {
        answered.iter().filter_map(|(line, ..)| *line).collect()
    }

    #[tokio::test]
    async fn an_answer_is_taken_although_whoever_waits_for_it_is_called_away_every_time() {
        let (mut deliveries, mut sessions) = (PendingUpdates::default(), Sessions::default());
        let clock = Clock::system();
        push(&mut deliveries, 1, 7);
        push(&mut deliveries, 2, 8);
        deliveries.send(|session, updates| sessions.deliver(session, &updates));
        deliveries.answered(&clock).now_or_never();
        sessions.answer(7);
        let began = clock.now();
        let mut answered = vec![];
        while answered.is_empty() {
            assert!(clock.now().since(began) < Duration::from_secs(10), "nobody asks session 7");
            deliveries.answered(&clock).now_or_never();
            answered = deliveries.take_answered();
        }
        assert_eq!(lines(&answered), [1]);
    }

    #[tokio::test]
    async fn a_session_that_takes_its_time_holds_up_nobody_but_itself() {
        let (mut deliveries, mut sessions) = (PendingUpdates::default(), Sessions::default());
        let clock = Clock::system();
        for (line, session) in [(1, 7), (2, 8), (3, 7), (4, 7)] {
            push(&mut deliveries, line, session);
            deliveries.send(|session, updates| sessions.deliver(session, &updates));
        }
        assert_eq!(sessions.asked(), [(7, 1), (8, 1)]);
        sessions.answer(8);
        deliveries.answered(&clock).await;
        assert!(deliveries.take_answered().is_empty(), "answers keep their order");
        push(&mut deliveries, 5, 8);
        deliveries.send(|session, updates| sessions.deliver(session, &updates));
        assert_eq!(sessions.asked(), [(7, 1), (8, 1)]);
        sessions.answer(7);
        deliveries.answered(&clock).await;
        assert_eq!(lines(&deliveries.take_answered()), [1, 2]);
        deliveries.send(|session, updates| sessions.deliver(session, &updates));
        assert_eq!(sessions.asked(), [(8, 1), (7, 2)], "what has waited goes together");
        sessions.answer(7);
        sessions.answer(8);
        deliveries.answered(&clock).await;
        assert_eq!(lines(&deliveries.take_answered()), [3, 4, 5]);
        assert!(deliveries.is_empty());
    }

    #[derive(Default)]
    struct Woken(AtomicUsize);

    impl Wake for Woken {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[tokio::test]
    async fn answers_that_come_in_order_wake_their_task_once() {
        let (mut deliveries, mut sessions) = (PendingUpdates::default(), Sessions::default());
        (1..=3).for_each(|line| push(&mut deliveries, line, line.into()));
        deliveries.send(|session, updates| sessions.deliver(session, &updates));
        let (woken, clock) = (Arc::new(Woken::default()), Clock::system());
        let waker = Waker::from(Arc::clone(&woken));
        let mut context = Context::from_waker(&waker);
        {
            let mut answered = pin!(deliveries.answered(&clock));
            assert!(answered.as_mut().poll(&mut context).is_pending());
            (1..=3).for_each(|session| sessions.answer(session));
            assert_eq!(woken.0.load(Ordering::Relaxed), 1);
            assert!(answered.as_mut().poll(&mut context).is_ready());
        }
        assert_eq!(lines(&deliveries.take_answered()), [1, 2, 3]);
    }

    #[tokio::test]
    async fn one_that_answers_before_the_last_is_heard_all_the_same() {
        let (mut deliveries, mut sessions) = (PendingUpdates::default(), Sessions::default());
        (1..=2).for_each(|line| push(&mut deliveries, line, line.into()));
        deliveries.send(|session, updates| sessions.deliver(session, &updates));
        let clock = Clock::system();
        let answering = async {
            tokio::task::yield_now().await;
            sessions.answer(1);
        };
        futures_util::future::join(deliveries.answered(&clock), answering).await;
        assert_eq!(lines(&deliveries.take_answered()), [1]);
    }
}
