//! The planner: chooses the strategy for each update of a live system, and its time budget.
//!
//! It compares the cost estimates of the strategies, corrected by how long their earlier runs took, and starts a setup
//! once that would have paid for itself. All times are supplied by the caller, so it is deterministic in simulation.

mod accounts;
pub(crate) mod change_delay;
mod experience;

use std::time::Duration;

use crate::live::report::{EngineName, LiveEnd, LiveWork, Offer};
use crate::types::outcome::Work;

use accounts::Accounts;
use experience::{Experience, Forecasts};

/// The time budget of relaxation, as a multiple of the time of the next best strategy. Beyond `BUDGET` it is abandoned
/// unless it is predicted to finish sooner than that strategy would. Beyond `BUDGET_MAX` it always is.
const BUDGET: f64 = 1.0;
const BUDGET_MAX: f64 = 3.0;

/// The minimum budget in seconds, still capped by `BUDGET_MAX`. Predictions are unreliable for runs this short, and
/// switching discards the work done.
const BUDGET_MIN: f64 = 300e-6;

/// Once a run has used `ON_ITS_WAY` times the time of the next best strategy, its remaining time can be predicted from
/// earlier runs. It is abandoned if that exceeds `HOPELESS` times the same time.
const ON_ITS_WAY: f64 = 0.15;
const HOPELESS: f64 = 1.25;

/// Maximum number of predictions that are remembered for one run.
const COURSE_MAX: usize = 64;

/// A strategy that has not run at this size is tried if its predicted time is at most this multiple of the best. The
/// limit is higher for relaxation, whose budget bounds the loss.
const UNTRIED_MAX: f64 = 1.5;
const UNTRIED_MAX_WITH_BUDGET: f64 = 4.0;

/// A strategy that lost is retried while its predicted time is at most this multiple of the best.
const RETRY_MAX: f64 = 2.5;

/// If the system stays unsettled for this multiple of the time that a strategy without its setup would need, the time
/// counts in favor of that setup.
const UNSETTLED_TIMES: f64 = 2.0;

/// The target duration of one call of a strategy.
const SLICE: Duration = Duration::from_millis(4);

/// A setup starts once it would have saved this fraction of its own time, which bounds the loss whether or not more
/// updates arrive. A smaller fraction suffices while the system is settled.
const BUSY_PART: f64 = 0.5;
const IDLE_PART: f64 = 0.1;

/// A setup up to this long always runs when the solver is otherwise idle.
const IDLE_FREE: Duration = Duration::from_millis(200);

/// A setup that is predicted to take longer runs in the background. Updates wait for a shorter one, which costs less
/// than detaching it.
const FOREGROUND_TIME_MAX: Duration = Duration::from_millis(1);

/// So does a setup that may touch more entries in the worst case: about 5 ms of work.
const FOREGROUND_ENTRIES_MAX: u64 = 2_000_000;

/// Returns whether a setup is detached, to run in the background.
pub fn is_background(predicted: Duration, at_most: Work) -> bool {
    predicted > FOREGROUND_TIME_MAX || at_most.nonzeros > FOREGROUND_ENTRIES_MAX
}

/// A decision: which strategy runs, and for how long.
#[derive(Debug, Clone, PartialEq)]
pub struct Plan {
    pub engine: EngineName,
    /// The predicted time until the system is settled, including the setup.
    pub predicted: Duration,
    /// The predicted time of the setup alone.
    pub set_up: Duration,
    /// The work limit for [`LiveEngine::work`](crate::live::engine::LiveEngine::work).
    pub entries_max: u64,
    /// The strategy's own cost estimate for this version of the system.
    foreseen: Work,
    version: u64,
    /// The time after which the run is abandoned, counted from its first call.
    budget: Duration,
    /// Whether this plan abandons the current run.
    abandons: bool,
    /// The predicted times of all strategies and of their setups.
    others: Vec<Forecast>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
struct Forecast {
    engine: EngineName,
    /// Seconds.
    work: f64,
    set_up: f64,
}

/// An unfinished run. Settling may take several calls.
#[derive(Debug, Clone)]
struct Run {
    engine: EngineName,
    version: u64,
    foreseen: Work,
    spent: Duration,
    /// Samples of the predicted remaining work and the time spent until then.
    course: Vec<(Work, Duration)>,
}

/// Chooses strategies, and learns from their measured times.
#[derive(Debug, Clone)]
pub struct Governor {
    relaxation: Experience,
    path: Experience,
    iteration: Experience,
    run: Option<Run>,
    accounts: Accounts,
    /// Seconds spent since the system was last settled, or since that time was last credited to a missing setup.
    since: f64,
}

impl Default for Governor {
    fn default() -> Self {
        Self {
            relaxation: Experience::of(Forecasts::Rough),
            path: Experience::of(Forecasts::Counted),
            iteration: Experience::of(Forecasts::Counted),
            run: None,
            accounts: Accounts::default(),
            since: 0.0,
        }
    }
}

impl Governor {
    /// Chooses the next strategy. Returns `None` if there is nothing to do or no strategy is available.
    pub fn choose(&self, offers: &[Offer]) -> Option<Plan> {
        let forecasts: Vec<Forecast> = offers.iter().map(|offer| self.forecast(offer)).collect();
        let busy: Vec<(usize, f64)> = offers
            .iter()
            .enumerate()
            .filter(|(_, offer)| offer.predicted.nonzeros > 0)
            .map(|(at, offer)| (at, self.price(offer, &forecasts[at])))
            .collect();
        if busy.is_empty() {
            return self.choose_set_up(offers, forecasts);
        }
        let allowed = |at: usize| !self.accounts.is_abandoned(offers[at].engine);
        let least = |among: &mut dyn Iterator<Item = (usize, f64)>| {
            among.min_by(|a, b| a.1.total_cmp(&b.1))
        };
        let (best, price) = least(&mut busy.iter().copied().filter(|(at, _)| allowed(*at)))
            .or_else(|| least(&mut busy.iter().copied()))?;
        let rival_of =
            |chosen: usize| least(&mut busy.iter().copied().filter(|(at, _)| *at != chosen));
        let (chosen, abandons) = match self.continued(offers) {
            None => (self.explored(offers, &busy, price).unwrap_or(best), false),
            Some(at) => match rival_of(at) {
                Some((rival, price)) if self.is_hopeless(&offers[at], price) => (rival, true),
                Some(_) | None => (at, false),
            },
        };
        let rival = rival_of(chosen).map_or(f64::INFINITY, |(_, price)| price);
        Some(Plan { abandons, ..self.plan(offers, chosen, forecasts, rival) })
    }

    /// Whether a run of relaxation is far from its end, given that the next best strategy would take `rival` seconds.
    fn is_hopeless(&self, offer: &Offer, rival: f64) -> bool {
        let spent = self.accounts.spent(offer.engine).as_secs_f64();
        let rest = self.experience(offer.engine).foresee_rest(offer.predicted);
        offer.engine == EngineName::Relaxation
            && spent >= ON_ITS_WAY * rival
            && rest.is_some_and(|rest| rest > HOPELESS * rival)
    }

    /// Returns the predicted time of an offer's setup.
    pub fn set_up_time(&self, offer: &Offer) -> Duration {
        Duration::from_secs_f64(self.forecast(offer).set_up.min(1e9))
    }

    /// Records the result and the duration of a plan.
    pub fn learn(&mut self, plan: &Plan, done: &LiveWork, took: Duration) {
        if plan.abandons
            && let Some(run) = self.run.take()
        {
            self.abandon(run, plan.predicted);
        }
        let seconds = took.as_secs_f64();
        if let LiveEnd::Prepared(_) = &done.end {
            self.learn_set_up(plan.engine, done.work, took);
            // A setup that became necessary during a run counts toward the time of that run.
            let is_its = |run: &&mut Run| (run.engine, run.version) == (plan.engine, plan.version);
            self.run.as_mut().filter(is_its).into_iter().for_each(|run| run.spent += took);
            return;
        }
        self.experience_mut(plan.engine).worked(done.work, seconds);
        let mut run = match self.run.take() {
            Some(run) if (run.engine, run.version) == (plan.engine, plan.version) => run,
            // An update arrived during the run, so its prediction starts again.
            Some(_) | None => Run {
                engine: plan.engine,
                version: plan.version,
                foreseen: plan.foreseen,
                spent: Duration::ZERO,
                course: vec![],
            },
        };
        run.note_call(plan);
        run.spent += took;
        let own = plan.others.iter().find(|forecast| forecast.engine == plan.engine);
        let foreseen = own.map_or(0.0, |forecast| forecast.work);
        self.accounts.spend(plan.engine, plan.version, foreseen, took);
        self.note_never_settled(plan, seconds);
        let is_overdrawn = self.accounts.left(plan.engine, plan.budget).is_zero();
        match done.end {
            LiveEnd::Settled => {
                self.settled(&run, &plan.others);
                self.accounts = Accounts::default();
                self.since = 0.0;
            }
            LiveEnd::Failed(_) => {
                let seconds = 2.0 * run.spent.as_secs_f64();
                self.experience_mut(run.engine).gave_up(run.foreseen, seconds);
            }
            LiveEnd::Paused if is_overdrawn => self.abandon(run, plan.rival()),
            LiveEnd::Paused => self.run = Some(run),
            LiveEnd::Prepared(_) => unreachable!("handled above"),
        }
    }

    /// Records the duration of a setup, also of one that ran in the background.
    pub fn learn_set_up(&mut self, engine: EngineName, work: Work, took: Duration) {
        self.experience_mut(engine).set_up(work, took.as_secs_f64());
    }

    /// Credits missing setups during a continuous stream of updates, in which the system may never settle.
    fn note_never_settled(&mut self, plan: &Plan, took: f64) {
        self.since += took;
        let would_have =
            |other: &&Forecast| other.set_up > 0.0 && self.since >= UNSETTLED_TIMES * other.work;
        let others: Vec<Forecast> = plan.others.iter().filter(would_have).copied().collect();
        let since = self.since;
        for other in &others {
            self.experience_mut(other.engine).regret += since - other.work;
            self.since = 0.0;
        }
    }

    fn settled(&mut self, run: &Run, others: &[Forecast]) {
        let spent = run.spent.as_secs_f64();
        self.experience_mut(run.engine).ran(run.on_its_way());
        let would_have_won = |other: &Forecast| {
            other.engine != run.engine && other.set_up == 0.0 && other.work < spent
        };
        let has_lost = others.iter().any(would_have_won);
        for name in EngineName::ALL {
            let experience = self.experience_mut(name);
            match name == run.engine {
                true => experience.settled(run.foreseen, spent, has_lost),
                false => experience.passed(run.foreseen),
            }
        }
        for other in others.iter().filter(|other| other.set_up > 0.0) {
            let experience = self.experience_mut(other.engine);
            experience.regret += (spent - other.work).max(0.0);
        }
    }

    /// Abandons a run for a strategy that is predicted to take `other`.
    fn abandon(&mut self, run: Run, other: Duration) {
        // This includes the time spent before later updates arrived.
        let spent = self.accounts.abandon(run.engine, other);
        self.experience_mut(run.engine).gave_up(run.foreseen, (spent + other).as_secs_f64());
    }

    /// Returns the index of the strategy whose run continues, if no update has arrived since.
    fn continued(&self, offers: &[Offer]) -> Option<usize> {
        let run = self.run.as_ref()?;
        let is_it = |offer: &Offer| (offer.engine, offer.version) == (run.engine, run.version);
        offers.iter().position(|offer| is_it(offer) && offer.predicted.nonzeros > 0)
    }

    /// Returns a strategy to explore although it is not predicted to be the best.
    fn explored(&self, offers: &[Offer], busy: &[(usize, f64)], best: f64) -> Option<usize> {
        let is_due = |&(at, price): &(usize, f64)| {
            let offer = &offers[at];
            let experience = self.experience(offer.engine);
            let is_ready = offer.set_up.nonzeros == 0;
            let times_max = match experience.is_new_to(offer.predicted) {
                true if offer.engine == EngineName::Relaxation => UNTRIED_MAX_WITH_BUDGET,
                true => UNTRIED_MAX,
                false if experience.is_due_again(offer.predicted) => RETRY_MAX,
                false => return false,
            };
            let is_close = price <= times_max * best;
            is_ready && !self.accounts.is_abandoned(offer.engine) && price > best && is_close
        };
        busy.iter().find(|candidate| is_due(candidate)).map(|(at, _)| *at)
    }

    /// Chooses a setup that is worth running while the system is settled.
    fn choose_set_up(&self, offers: &[Offer], forecasts: Vec<Forecast>) -> Option<Plan> {
        let pays = |&at: &usize| {
            let set_up = forecasts[at].set_up;
            let regret = self.experience(offers[at].engine).regret;
            set_up > 0.0 && (set_up <= IDLE_FREE.as_secs_f64() || regret >= IDLE_PART * set_up)
        };
        let at = (0..offers.len()).find(pays)?;
        Some(self.plan(offers, at, forecasts, f64::INFINITY))
    }

    fn plan(&self, offers: &[Offer], at: usize, forecasts: Vec<Forecast>, rival: f64) -> Plan {
        let (offer, forecast) = (&offers[at], forecasts[at]);
        let speed = self.experience(offer.engine).speed();
        let budget = match offer.engine {
            EngineName::Relaxation if rival.is_finite() => self.budget(offer, rival),
            EngineName::Relaxation | EngineName::FactorUpdate | EngineName::Iteration => {
                Duration::MAX
            }
        };
        let left = self.accounts.left(offer.engine, budget);
        let slice = left.min(SLICE).as_secs_f64();
        let entries = (slice / speed.max(1e-12)) as u64;
        Plan {
            engine: offer.engine,
            predicted: Duration::from_secs_f64((forecast.work + forecast.set_up).min(1e9)),
            set_up: self.set_up_time(offer),
            entries_max: entries.max(offer.step.nonzeros).max(1),
            foreseen: offer.predicted,
            version: offer.version,
            budget,
            abandons: false,
            others: forecasts,
        }
    }

    /// Returns the time budget of a strategy, given that the next best would take `rival` seconds.
    fn budget(&self, offer: &Offer, rival: f64) -> Duration {
        let spent = self.accounts.spent(offer.engine).as_secs_f64();
        let run = self.run.as_ref().filter(|run| run.engine == offer.engine);
        let by_course = run.map_or(f64::INFINITY, |run| run.rest(offer.predicted));
        let by_others = self.experience(offer.engine).foresee_rest(offer.predicted);
        let rest = by_others.map_or(by_course, |rest| rest.max(by_course));
        let until_settled = if rest <= rival { spent + HOPELESS * rest } else { 0.0 };
        let at_most = BUDGET_MAX * rival;
        let seconds = (BUDGET * rival).max(until_settled.max(BUDGET_MIN).min(at_most));
        Duration::from_secs_f64(seconds.min(1e6))
    }

    fn forecast(&self, offer: &Offer) -> Forecast {
        let experience = self.experience(offer.engine);
        Forecast {
            engine: offer.engine,
            work: experience.foresee(offer.predicted),
            set_up: experience.foresee_set_up(offer.set_up),
        }
    }

    /// Returns the cost of an offer in seconds. Its setup counts in full until it would have paid for itself, and is
    /// free afterwards.
    fn price(&self, offer: &Offer, forecast: &Forecast) -> f64 {
        let regret = self.experience(offer.engine).regret;
        let has_paid = regret >= BUSY_PART * forecast.set_up;
        forecast.work + if has_paid { 0.0 } else { forecast.set_up }
    }

    fn experience(&self, engine: EngineName) -> &Experience {
        match engine {
            EngineName::Relaxation => &self.relaxation,
            EngineName::FactorUpdate => &self.path,
            EngineName::Iteration => &self.iteration,
        }
    }

    fn experience_mut(&mut self, engine: EngineName) -> &mut Experience {
        match engine {
            EngineName::Relaxation => &mut self.relaxation,
            EngineName::FactorUpdate => &mut self.path,
            EngineName::Iteration => &mut self.iteration,
        }
    }
}

impl Plan {
    /// Returns the predicted time of the best other strategy, including its setup.
    fn rival(&self) -> Duration {
        let others = self.others.iter().filter(|other| other.engine != self.engine);
        let least = others.map(|other| other.work + other.set_up).fold(1e6, f64::min);
        Duration::from_secs_f64(least)
    }
}

impl Run {
    /// Samples the predicted remaining work before a call. Drops every other sample when there are too many.
    fn note_call(&mut self, plan: &Plan) {
        if self.course.len() >= COURSE_MAX {
            let mut at = 0;
            self.course.retain(|_| {
                at += 1;
                at % 2 == 1
            });
        }
        self.course.push((plan.foreseen, self.spent));
    }

    /// Extrapolates the remaining seconds from the second half of the run. Infinite if the remaining work is not
    /// decreasing.
    fn rest(&self, left: Work) -> f64 {
        let from = self.spent / 2;
        let Some((then, at)) = self.course.iter().find(|(_, spent)| *spent >= from) else {
            return f64::INFINITY;
        };
        let fallen = then.nonzeros as f64 - left.nonzeros as f64;
        match fallen > 0.0 {
            true => left.nonzeros as f64 * (self.spent - *at).as_secs_f64() / fallen,
            false => f64::INFINITY,
        }
    }

    /// Returns the predicted remaining work at each sample after the start, with the seconds that it actually took.
    fn on_its_way(&self) -> impl Iterator<Item = (Work, f64)> + '_ {
        let from = self.spent.mul_f64(ON_ITS_WAY);
        let late = self.course.iter().filter(move |(_, spent)| *spent > from);
        late.map(|(left, spent)| (*left, (self.spent - *spent).as_secs_f64()))
    }
}

#[cfg(test)]
mod tests {
    use rand::{RngExt, SeedableRng};
    use rand_chacha::ChaCha8Rng;

    use super::*;
    use crate::types::outcome::Preparation;

    /// An engine as it is foreseen and as it is, for one kind of change.
    #[derive(Clone, Copy)]
    struct Truth {
        engine: EngineName,
        foreseen: u64,
        /// Entries that it really touches, and nanoseconds for each.
        entries: u64,
        speed: f64,
        /// Entries of its set-up, which is needed for every change or once.
        set_up: u64,
        wears_out: bool,
        /// Entries of a set-up that every run turns out to need when it has begun.
        renewal: u64,
        /// What is left is foreseen as it is once the work has begun.
        shows: bool,
    }

    impl Truth {
        fn of(engine: EngineName, foreseen: u64, entries: u64, speed: f64) -> Self {
            Self {
                engine,
                foreseen,
                entries,
                speed,
                set_up: 0,
                wears_out: false,
                renewal: 0,
                shows: false,
            }
        }

        fn seconds(&self) -> f64 {
            self.entries as f64 * self.speed * 1e-9
        }
    }

    /// Plays changes through, the truth of each one given by its number; returns what the governor took
    /// and what the best fixed engine would have, set-ups included.
    fn play(changes: u64, truths: impl Fn(u64) -> Vec<Truth>) -> (f64, f64) {
        let mut governor = Governor::default();
        let mut ready = [false; 3];
        let at = |engine| EngineName::ALL.iter().position(|name| *name == engine).unwrap();
        let (mut took, mut alone) = (0.0, [0.0; 3]);
        for version in 0..changes {
            let truths = truths(version);
            for truth in &truths {
                let is_set_up = version == 0 || truth.wears_out;
                let set_up = truth.renewal + if is_set_up { truth.set_up } else { 0 };
                alone[at(truth.engine)] += truth.seconds() + set_up as f64 * 1.5e-9;
                ready[at(truth.engine)] &= !truth.wears_out;
            }
            let mut renewed = [false; 3];
            let mut left: Vec<u64> = truths.iter().map(|truth| truth.entries).collect();
            for calls in 0.. {
                assert!(calls < 10_000, "change {version} is never settled");
                let offer = |(truth, left): (&Truth, &u64)| {
                    let part = *left as f64 / truth.entries as f64;
                    let is_due = part < 1.0 && !renewed[at(truth.engine)];
                    let set_up = match ready[at(truth.engine)] {
                        true if is_due => truth.renewal,
                        true => 0,
                        false => truth.set_up,
                    };
                    let foreseen = match truth.shows && part < 1.0 {
                        true => *left,
                        false => (truth.foreseen as f64 * part) as u64,
                    };
                    Offer {
                        engine: truth.engine,
                        predicted: entries(foreseen.max(1)),
                        set_up: entries(set_up),
                        step: entries(1_000),
                        version,
                    }
                };
                let offers: Vec<Offer> = truths.iter().zip(&left).map(offer).collect();
                let plan = governor.choose(&offers).expect("somebody can work");
                let chosen = truths.iter().position(|t| t.engine == plan.engine).unwrap();
                let truth = &truths[chosen];
                let (work, end, seconds) = if offers[chosen].set_up.nonzeros > 0 {
                    renewed[at(truth.engine)] |= ready[at(truth.engine)];
                    ready[at(truth.engine)] = true;
                    let work = offers[chosen].set_up;
                    let preparation = Preparation { description: String::new(), work };
                    (work, LiveEnd::Prepared(preparation), work.nonzeros as f64 * 1.5e-9)
                } else {
                    let done = left[chosen].min(plan.entries_max);
                    left[chosen] -= done;
                    let end = if left[chosen] == 0 { LiveEnd::Settled } else { LiveEnd::Paused };
                    (entries(done), end, done as f64 * truth.speed * 1e-9)
                };
                took += seconds;
                let is_settled = end == LiveEnd::Settled;
                governor.learn(&plan, &LiveWork { work, end }, Duration::from_secs_f64(seconds));
                if is_settled {
                    break;
                }
            }
        }
        let used = |at: &usize| alone[*at] > 0.0;
        let best = (0..3).filter(used).map(|at| alone[at]).fold(f64::INFINITY, f64::min);
        (took, best)
    }

    fn entries(nonzeros: u64) -> Work {
        Work { nonzeros, flops: 2 * nonzeros }
    }

    fn check(changes: u64, ratio_max: f64, truths: impl Fn(u64) -> Vec<Truth>) {
        let (took, best) = play(changes, truths);
        assert!(took <= ratio_max * best, "{took} s, the best fixed choice {best} s");
    }

    /// An offer of an engine that is set up.
    fn ready(engine: EngineName, foreseen: u64, version: u64) -> Offer {
        let (predicted, step) = (entries(foreseen), entries(1_000));
        Offer { engine, predicted, set_up: Work::default(), step, version }
    }

    const RELAXATION: EngineName = EngineName::Relaxation;
    const ITERATION: EngineName = EngineName::Iteration;
    const PATH: EngineName = EngineName::FactorUpdate;

    #[test]
    fn a_set_up_is_made_in_the_background_when_it_is_long_or_may_become_so() {
        let short = Duration::from_micros(300);
        let few = Work { nonzeros: 10_000, flops: 20_000 };
        let many = Work { nonzeros: 40_000_000, flops: 0 };
        assert!(!is_background(short, few));
        assert!(is_background(short, many));
        assert!(is_background(Duration::from_millis(3), few));
    }

    #[test]
    fn an_engine_that_changes_on_the_way_keep_from_its_end_is_abandoned_all_the_same() {
        let mut governor = Governor::default();
        let (mut relaxed, mut iterated) = (Duration::ZERO, Duration::ZERO);
        let took = Duration::from_micros(200);
        // Relaxation is foreseen to take a hundredth of the other, and is never done before the next
        // change.
        for version in 0..2_000 {
            let offers = [ready(RELAXATION, 10_000, version), ready(ITERATION, 1_000_000, version)];
            let plan = governor.choose(&offers).unwrap();
            let is_relaxed = plan.engine == RELAXATION;
            let end = if is_relaxed { LiveEnd::Paused } else { LiveEnd::Settled };
            *(if is_relaxed { &mut relaxed } else { &mut iterated }) += took;
            governor.learn(&plan, &LiveWork { work: entries(100_000), end }, took);
        }
        assert!(relaxed < iterated / 10, "{relaxed:?} against {iterated:?}");
    }

    #[test]
    fn an_engine_that_does_what_changes_add_is_not_abandoned_for_never_being_done() {
        let mut governor = Governor::default();
        let mut iterated = 0;
        // Each call does what was foreseen, and as much comes anew: settled never, behind never.
        for version in 0..2_000 {
            let offers =
                [ready(RELAXATION, 100_000, version), ready(ITERATION, 1_000_000, version)];
            let plan = governor.choose(&offers).unwrap();
            iterated += u32::from(plan.engine == ITERATION);
            let done = LiveWork { work: entries(100_000), end: LiveEnd::Paused };
            governor.learn(&plan, &done, Duration::from_micros(150));
        }
        assert_eq!(iterated, 0);
    }

    #[test]
    fn a_set_up_that_would_settle_a_storm_is_made_although_nothing_ever_is() {
        let mut governor = Governor::default();
        let took = Duration::from_millis(4);
        let set_up = entries(1 << 30);
        let asked = (0..10_000).find(|&version| {
            let path = Offer { set_up, ..ready(PATH, 1_000_000, version) };
            let plan = governor.choose(&[path, ready(ITERATION, 30_000_000, version)]).unwrap();
            if plan.engine == ITERATION {
                let done = LiveWork { work: entries(2_000_000), end: LiveEnd::Paused };
                governor.learn(&plan, &done, took);
            }
            plan.engine == PATH
        });
        // Its set-up is foreseen to take 1.6 s: at half of that spent in vain, and not at once.
        let spent = took * asked.expect("the set-up is asked for") as u32;
        assert!(spent > Duration::from_millis(800) && spent < Duration::from_millis(3_200));
    }

    #[test]
    fn forecasts_that_are_wrong_by_ten_are_corrected() {
        for (relaxation, iteration) in [(10.0, 1.0), (0.1, 1.0), (1.0, 10.0), (1.0, 0.1)] {
            check(500, 1.3, |_| {
                let scaled = |factor: f64| (1e6 * factor) as u64;
                vec![
                    Truth::of(RELAXATION, 1_000_000, scaled(relaxation), 2.0),
                    Truth::of(ITERATION, 1_500_000, scaled(iteration), 1.0),
                ]
            });
        }
    }

    /// Entries that relaxation was foreseen to touch, and the microseconds that it took: single changes of a random
    /// dominant system of 1,000 rows, each after 500 others like it had been at work. Iteration took 100.
    const SCATTERED: [(u64, u64); 48] = [
        (28807, 101),
        (36008, 155),
        (57612, 128),
        (14419, 42),
        (36009, 90),
        (36036, 54),
        (43209, 59),
        (21605, 47),
        (28806, 76),
        (28806, 58),
        (36009, 132),
        (57717, 65),
        (43251, 61),
        (57613, 107),
        (21676, 55),
        (14403, 48),
        (64815, 84),
        (21605, 17),
        (50411, 87),
        (43209, 70),
        (43238, 57),
        (21969, 77),
        (21605, 41),
        (50410, 79),
        (21605, 47),
        (57613, 69),
        (50411, 53),
        (28806, 49),
        (50411, 62),
        (14403, 90),
        (28819, 49),
        (7202, 2),
        (43210, 84),
        (21625, 45),
        (50411, 85),
        (21624, 62),
        (57637, 80),
        (21605, 57),
        (14403, 43),
        (28806, 55),
        (28806, 61),
        (50412, 60),
        (36007, 43),
        (43209, 50),
        (36008, 97),
        (36163, 76),
        (28930, 58),
        (21605, 49),
    ];

    #[test]
    fn forecasts_that_scatter_within_a_size_do_not_cost_an_engine_its_place() {
        let truths = |change: u64| {
            let (foreseen, microseconds) = SCATTERED[(change % 48) as usize];
            vec![
                Truth::of(RELAXATION, foreseen, 1_000 * microseconds, 1.0),
                Truth::of(ITERATION, 130_000, 130_000, 0.75),
            ]
        };
        let (took, best) = play(480, truths);
        assert!(took < 1.08 * best, "{took:e} against {best:e}");
    }

    #[test]
    fn relaxation_that_is_foreseen_to_take_three_times_the_best_is_given_a_try() {
        let truths = |_| {
            vec![
                Truth::of(EngineName::Relaxation, 3_000_000, 500_000, 1.5),
                Truth::of(EngineName::Iteration, 1_000_000, 1_000_000, 1.5),
            ]
        };
        let (took, best) = play(100, truths);
        assert!(took < 1.1 * best, "{took:e} against {best:e}");
    }

    #[test]
    fn one_run_that_is_held_up_does_not_cost_an_engine_its_place() {
        let truths = |version: u64| {
            let held_up = if version == 20 { 5.0 } else { 1.0 };
            vec![
                Truth::of(EngineName::FactorUpdate, 1_000_000, 1_000_000, 1.5 * held_up),
                Truth::of(EngineName::Iteration, 1_600_000, 1_600_000, 1.5),
            ]
        };
        let (took, best) = play(40, truths);
        assert!(took < 1.01 * best, "{took:e} against {best:e}");
    }

    #[test]
    fn where_every_third_run_is_held_up_the_shortest_is_still_chosen() {
        let mut governor = Governor::default();
        let mut draws = ChaCha8Rng::seed_from_u64(1);
        let mut relaxed = 0;
        for version in 0..5_000 {
            let offers = [ready(RELAXATION, 20_000, version), ready(ITERATION, 50_000, version)];
            let plan = governor.choose(&offers).unwrap();
            let (work, micros) = match plan.engine == RELAXATION {
                true => (20_000, 50),
                false => (50_000, 125),
            };
            relaxed += u64::from(plan.engine == RELAXATION);
            let held_up = if draws.random_ratio(1, 3) { 3_000 } else { 0 };
            let done = LiveWork { work: entries(work), end: LiveEnd::Settled };
            governor.learn(&plan, &done, Duration::from_micros(micros + held_up));
        }
        assert!(relaxed >= 4_500, "{relaxed} of 5,000");
    }

    #[test]
    fn a_first_run_that_is_held_up_does_not_cost_an_engine_its_place() {
        let truths = |version: u64| {
            let held_up = if version == 0 { 2.0 } else { 1.0 };
            vec![
                Truth::of(PATH, 1_000_000, 1_000_000, 1.5 * held_up),
                Truth::of(ITERATION, 1_200_000, 1_200_000, 1.5),
            ]
        };
        let (took, best) = play(40, truths);
        assert!(took < 1.01 * best, "{took:e} against {best:e}");
    }

    #[test]
    fn a_size_is_learnt_apart_from_the_others() {
        // Single changes are for relaxation, floods for iteration.
        check(2_000, 1.3, |change| match change % 2 {
            0 => vec![
                Truth::of(RELAXATION, 2_000, 2_000, 2.0),
                Truth::of(ITERATION, 2_000_000, 1_000_000, 1.0),
            ],
            _ => vec![
                Truth::of(RELAXATION, 2_000_000, 60_000_000, 2.0),
                Truth::of(ITERATION, 5_000_000, 5_000_000, 1.0),
            ],
        });
    }

    #[test]
    fn a_small_run_that_took_far_longer_than_foreseen_says_little_of_larger_ones() {
        let truths = |version: u64| {
            let foreseen = if version == 0 { 8_000 } else { 1_250_000 };
            vec![
                Truth::of(RELAXATION, foreseen, 450_000, 4.0),
                Truth::of(ITERATION, 2_000_000, 2_000_000, 2.0),
            ]
        };
        let (took, best) = play(100, truths);
        assert!(took < 1.1 * best, "{took:e} against {best:e}");
    }

    #[test]
    fn a_push_that_blows_up_now_and_then_is_abandoned_in_time() {
        check(2_000, 1.3, |change| {
            let blown = if change % 10 == 9 { 1_000 } else { 1 };
            vec![
                Truth::of(RELAXATION, 100_000, 100_000 * blown, 2.0),
                Truth::of(ITERATION, 2_000_000, 2_000_000, 1.0),
            ]
        });
    }

    #[test]
    fn a_push_that_is_nearly_done_is_not_abandoned() {
        let truths = |change: u64| {
            let long = if change % 3 == 2 { 13 } else { 1 };
            vec![
                Truth { shows: true, ..Truth::of(RELAXATION, 1_000_000, long * 1_000_000, 1.5) },
                Truth::of(ITERATION, 10_000_000, 10_000_000, 1.5),
            ]
        };
        let (took, best) = play(1_000, truths);
        assert!(took < 1.05 * best, "{took:e} against {best:e}");
    }

    #[test]
    fn a_push_that_is_far_from_done_is_abandoned_before_it_has_used_up_its_budget() {
        // Nobody foresees beforehand which ones blow up.
        let truths = |change: u64| {
            let blown = if change % 3 == 2 { 200 } else { 1 };
            vec![
                Truth { shows: true, ..Truth::of(RELAXATION, 1_000_000, blown * 4_000_000, 1.5) },
                Truth::of(ITERATION, 30_000_000, 30_000_000, 1.5),
            ]
        };
        let (took, best) = play(1_000, truths);
        assert!(took < 0.55 * best, "{took:e} against {best:e}");
    }

    #[test]
    fn a_set_up_that_pays_is_made_and_one_that_does_not_is_not() {
        let with_path = |set_up| {
            move |_| {
                let path = Truth { set_up, ..Truth::of(PATH, 100_000, 100_000, 1.0) };
                vec![path, Truth::of(ITERATION, 2_000_000, 2_000_000, 1.0)]
            }
        };
        check(1_000, 1.3, with_path(40_000_000));
        check(20, 1.3, with_path(1 << 40));
    }

    #[test]
    fn a_set_up_that_shows_only_on_the_way_counts_for_what_it_takes() {
        check(200, 1.3, |_| {
            let path = Truth {
                set_up: 2_000_000,
                wears_out: true,
                ..Truth::of(PATH, 200_000, 200_000, 1.5)
            };
            let iteration =
                Truth { renewal: 10_000_000, ..Truth::of(ITERATION, 4_000_000, 4_000_000, 0.2) };
            vec![path, iteration]
        });
    }

    #[test]
    fn an_engine_that_has_become_better_is_found_again() {
        check(4_000, 1.3, |change| {
            let speed = if change < 500 { 20.0 } else { 1.0 };
            vec![
                Truth::of(RELAXATION, 1_000_000, 1_000_000, speed),
                Truth::of(ITERATION, 1_500_000, 1_500_000, 1.5),
            ]
        });
    }

    #[test]
    fn an_engine_that_keeps_losing_is_tried_ever_less() {
        let truths = |_| {
            vec![
                Truth::of(EngineName::Relaxation, 10_000, 10_000, 1.0),
                Truth::of(EngineName::Iteration, 10_000, 10_000, 2.2),
            ]
        };
        let (few, best_of_few) = play(300, truths);
        let (many, best_of_many) = play(6_000, truths);
        let (lost_first, lost_later) =
            (few - best_of_few, (many - few) - (best_of_many - best_of_few));
        assert!(lost_first > 1e-6, "it is tried: {lost_first:e}");
        assert!(lost_later < 2.0 * lost_first, "{lost_later:e} against {lost_first:e}");
    }

    #[test]
    fn without_offers_there_is_no_plan() {
        assert_eq!(Governor::default().choose(&[]), None);
    }
}
