//! The invariant checker detects every seeded bug, and the minimizer reduces the failing run.

use weir::policy::invariants::Invariant;
use weir::runtime::mistake::Mistake;
use weir::simulation::minimize::minimize;
use weir::simulation::scenario::Scenario;
use weir::simulation::world;

use super::{LIARS, MEMORY, MIXED_FAULTS, SWARM_DAY, SWARM_OWNERS};

const LITTLE_MEMORY: &str = include_str!("../../../scenarios/little_memory.yaml");
const SLOW_READERS: &str = include_str!("../../../scenarios/slow_readers.yaml");
const CALM: &str = include_str!("../../../scenarios/calm.yaml");
const FORGOTTEN_LEASE: &str = include_str!("../../../scenarios/forgotten_lease.yaml");

/// Defines one test per seeded bug, from the invariant that it violates, a scenario and a known seed.
macro_rules! seeded_bugs {
    ($($test:ident: $bug:ident breaks $invariant:ident in $scenario:ident at $seed:literal;)+) => {
        $(
            #[test]
            fn $test() {
                check(Mistake::$bug, Invariant::$invariant, $scenario, $seed);
            }
        )+

        // Does not compile if a seeded bug has no test.
        const _: fn(Mistake) = |bug| match bug { $(Mistake::$bug => ()),+ };
    };
}

seeded_bugs! {
    acknowledges_too_early: AcknowledgesTooEarly breaks AcknowledgedUpdatesCount in MIXED_FAULTS at 18;
    forgets_what_counted: ForgetsWhatCounted breaks UpdatesCountOnce in MIXED_FAULTS at 1;
    resumes_one_too_late: ResumesOneTooLate breaks FramesAreNumbered in MIXED_FAULTS at 1;
    drops_frames: DropsFrames breaks FramesAreNumbered in MIXED_FAULTS at 1;
    forgets_to_wake_up: ForgetsToWakeUp breaks LatenciesAreKept in MIXED_FAULTS at 1;
    leaves_records: LeavesRecords breaks NothingIsLeftBehind in MIXED_FAULTS at 1;
    tells_relative_residual: TellsRelativeResidual breaks ResidualsAreTrue in MIXED_FAULTS at 1;
    takes_solved_for_exact: TakesSolvedForExact breaks SolutionsAreRight in MIXED_FAULTS at 35;
    depends_on_the_run: DependsOnTheRun breaks WorldsRepeat in MIXED_FAULTS at 1;
    tells_old_version: TellsOldVersion breaks StatesAreNotStale in MIXED_FAULTS at 1;
    forgets_to_answer: ForgetsToAnswer breaks RequestsAreAnswered in MIXED_FAULTS at 1;
    forgets_slow_listeners: ForgetsSlowListeners breaks ClientsAreServed in SLOW_READERS at 1;
    overlooks_alterations: OverlooksAlterations breaks DriftIsFound in MEMORY at 1;
    compares_with_the_first: ComparesWithTheFirst breaks DriftIsFound in CALM at 1;
    ignores_memory_limit: IgnoresMemoryLimit breaks MemoryIsBounded in LITTLE_MEMORY at 1;
    takes_over_the_living: TakesOverTheLiving breaks AcknowledgedUpdatesCount in FORGOTTEN_LEASE at 1;
    goes_on_without_lease: GoesOnWithoutLease breaks SessionsHaveOneOwner in SWARM_OWNERS at 15;
    believes_forgotten_log: BelievesForgottenLog breaks AcknowledgedUpdatesCount in SWARM_DAY at 3;
    repeats_unnamed_updates: RepeatsUnnamedUpdates breaks UpdatesCountOnce in SWARM_DAY at 8;
    relays_one_too_late: RelaysOneTooLate breaks FramesAreNumbered in SWARM_DAY at 7;
    relays_in_circles: RelaysInCircles breaks RequestsTakeOneHop in SWARM_DAY at 16;
    passes_draining_on: PassesDrainingOn breaks StreamsGoOn in SWARM_DAY at 3;
    signs_unseen: SignsUnseen breaks LiarsCertifyNothing in LIARS at 1;
    forgets_what_it_signed: ForgetsWhatItSigned breaks LiarsCertifyNothing in LIARS at 5;
    counts_signer_twice: CountsSignerTwice breaks QuorumsAreWhole in LIARS at 5;
    asks_one_too_few: AsksOneTooFew breaks QuorumsAreWhole in LIARS at 1;
    merges_additions: MergesAdditions breaks ReplicasAreEqual in LIARS at 1;
}

/// Tries `known_seed` first. If a change to the simulated code has moved the failure, searches for
/// another seed and prints it.
fn check(bug: Mistake, invariant: Invariant, scenario: &str, known_seed: u64) {
    let text = scenario.replace("durability: interval", "durability: sync");
    let scenario = Scenario::from_yaml(&text).unwrap();
    let is_found = |seed: &u64| {
        let violations = match bug {
            Mistake::DependsOnTheRun => world::judge(&scenario, *seed, Some(bug)),
            _ => world::run_wrong(&scenario, *seed, Some(bug))
                .map(|outcome| outcome.findings.violations),
        };
        violations.unwrap().first().is_some_and(|first| first.invariant == invariant)
    };
    let mut seeds = [known_seed].into_iter().chain(1..=500);
    let seed = seeds.find(is_found).expect("some seed exposes the bug");
    let minimal = minimize(&scenario, seed, Some(bug)).unwrap().unwrap();
    println!("seed {seed}, minimized in {} runs: {}", minimal.worlds, minimal.story());
    assert_eq!(minimal.violation.invariant, invariant);
    assert!(minimal.scenario.faults.len() <= 5);

    // The minimized scenario fails in the same way after a round trip through YAML.
    let again = Scenario::from_yaml(&minimal.scenario.to_yaml()).unwrap();
    let is_same = world::judge(&again, seed, Some(bug)).unwrap().contains(&minimal.violation);
    // Nondeterminism does not show in every run.
    assert!(is_same || bug == Mistake::DependsOnTheRun);
}
