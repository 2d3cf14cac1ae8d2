//! The invariant checker detects every seeded bug, and the minimizer reduces the failing run.
//! The minimizer repeats a run dozens of times, so only the full sweep minimizes every bug.

use weir_policy::invariants::Invariant;
use weir_runtime::seeded_bug::SeededBug;
use weir_simulation::minimize::minimize;
use weir_simulation::runner;
use weir_simulation::scenario::Scenario;

use super::{
    ERASURE, INPUTS, MEMORY_CORRUPTION, MIXED_FAULTS, STALE_FAILOVER, SUBSCRIBERS, SWARM_DAY,
    SWARM_OWNERS,
};
use crate::support::simulation::BYZANTINE;
use crate::support::sweep::sample_or_full;

/// The bugs that are always minimized: one on a single node, one in a cluster, and one that does
/// not show in every run.
const MINIMIZED_SAMPLE: [SeededBug; 3] =
    [SeededBug::SkipsDeduplication, SeededBug::PropagatesDrain, SeededBug::NondeterministicTiming];

/// Much shorter than `networks.yaml`, which the minimizer would run dozens of times.
const NETWORK: &str = "
name: one network
time_limit: 60 s
node: { store: { durability: sync, latency: 500us } }
sessions:
  - name: grid
    system: { kind: network, buses: 6 }
    costs: { starts_at: 1 ms, every: 1 ms, updates: 16, burst: 16, magnitude: 0.5 }
";
/// A solve that ends at its tolerance. The others end too close to the exact solution.
const INEXACT: &str = "
name: one iterative solve
time_limit: 60 s
sessions:
  - name: dominant
    system: { kind: diagonally_dominant, unknowns: 40, nonzeros: 160 }
    method: jacobi
";
const NETWORKS: &str = include_str!("../../../scenarios/randomized/networks.yaml");
const LOW_MEMORY: &str = include_str!("../../../scenarios/sessions/low_memory.yaml");
const SLOW_READERS: &str = include_str!("../../../scenarios/sessions/slow_readers.yaml");
const NO_FAULTS: &str = include_str!("../../../scenarios/sessions/no_faults.yaml");
const LOST_LEASE: &str = include_str!("../../../scenarios/store/lost_lease.yaml");
const LARGE_WRITE: &str = include_str!("../../../scenarios/store/large_write.yaml");
const FULL_STORE: &str = include_str!("../../../scenarios/store/full_store.yaml");
const REUSED_NAMES: &str = include_str!("../../../scenarios/randomized/reused_names.yaml");
const ZONE_FAILURES: &str = include_str!("../../../scenarios/randomized/zone_failures.yaml");
const UPGRADES: &str = include_str!("../../../scenarios/randomized/upgrades.yaml");
const LONE_NODE: &str = include_str!("../../../scenarios/store/lone_node.yaml");
const INTERVAL: &str = include_str!("../../../scenarios/node/interval.yaml");
const INTERRUPTED_CREATION: &str =
    include_str!("../cases/simulations/creation-interrupted-after-binding-1.yaml");
const BACKPRESSURE: &str = include_str!("../../../scenarios/storms/backpressure.yaml");

/// Unlike `inputs.yaml`, this has no session with a time to live, which would notice a bug first.
const METERS: &str = "
name: agents fail during an outage
time_limit: 600 s
node: { store: {} }
sessions:
  - name: meters
    system: { kind: network, buses: 6 }
    inputs: { honest: 3, byzantine: 2, rounds: 4, every: 2 s, agents_fail: true }
faults: [{ at: 9 s, kind: crash, duration: 12 s }]
";

/// A late value must follow a restore closely, so this has several.
const BRIDGE: &str = "
name: a bridge sends readings during crashes
time_limit: 60 s
node: { store: {} }
sessions:
  - name: bridged
    system: { kind: network, buses: 6 }
    inputs: { honest: 1, bridges: 1, rounds: 12, every: 100 ms }
faults:
  - { at: 350 ms, kind: crash }
  - { at: 550 ms, kind: crash }
  - { at: 750 ms, kind: crash }
  - { at: 950 ms, kind: crash }
";

/// The outage is long enough for the session to give up the updates that wait for the store.
const STORM_IN_OUTAGE: &str = "
name: a storm during an outage of the store
time_limit: 60 s
nodes: 2
node: { store: { durability: sync } }
sessions: [{ name: grid, system: { kind: resistor_grid, side: 3 } }]
faults:
  - { at: 100 ms, kind: cost_storm, rate: 200, duration: 100 ms, node: 0 }
  - { at: 150 ms, kind: store_down, duration: 5 s }
";

/// Defines one test per seeded bug, from the invariant that it violates, a scenario and a known
/// seed.
macro_rules! seeded_bugs {
    ($($test:ident: $bug:ident breaks $invariant:ident in $scenario:ident at $seed:literal;)+) => {
        $(
            #[test]
            fn $test() {
                assert_detected(SeededBug::$bug, Invariant::$invariant, $scenario, $seed);
            }
        )+

        // Does not compile if a seeded bug has no test.
        const _: fn(SeededBug) = |bug| match bug { $(SeededBug::$bug => ()),+ };
    };
}

seeded_bugs! {
    acknowledges_too_early: AcknowledgesTooEarly breaks AcknowledgedUpdatesSurvive in MIXED_FAULTS at 18;
    persists_too_late: PersistsTooLate breaks PendingUpdatesPersist in INTERVAL at 1;
    trusts_known_peers: TrustsKnownPeers breaks FeaturesWaitForUpgrades in UPGRADES at 4;
    skips_deduplication: SkipsDeduplication breaks UpdatesApplyOnce in MIXED_FAULTS at 1;
    resumes_one_too_late: ResumesOneTooLate breaks FramesAreNumbered in MIXED_FAULTS at 1;
    drops_frames: DropsFrames breaks FramesAreNumbered in MIXED_FAULTS at 1;
    loses_wakeup: LosesWakeup breaks LatencyIsBounded in MIXED_FAULTS at 1;
    leaks_records: LeaksRecords breaks NoLeaks in MIXED_FAULTS at 1;
    reports_relative_residual: ReportsRelativeResidual breaks ResidualsAreTrue in MIXED_FAULTS at 1;
    reports_solved_as_exact: ReportsSolvedAsExact breaks SolutionsAreCorrect in INEXACT at 1;
    nondeterministic_timing: NondeterministicTiming breaks RunsAreDeterministic in MIXED_FAULTS at 1;
    reports_stale_version: ReportsStaleVersion breaks StatesAreNotStale in MIXED_FAULTS at 1;
    drops_reply: DropsReply breaks RequestsAreAnswered in MIXED_FAULTS at 1;
    starves_slow_subscribers: StarvesSlowSubscribers breaks ClientsAreServed in SLOW_READERS at 1;
    ignores_corruption: IgnoresCorruption breaks DriftIsDetected in MEMORY_CORRUPTION at 1;
    verifies_against_initial_system: VerifiesAgainstInitialSystem breaks DriftIsDetected in NO_FAULTS at 1;
    ignores_memory_limit: IgnoresMemoryLimit breaks MemoryIsBounded in LOW_MEMORY at 1;
    takes_over_from_live_owner: TakesOverFromLiveOwner breaks ExpectationsAreMet in LOST_LEASE at 1;
    continues_without_lease: ContinuesWithoutLease breaks SessionsHaveOneOwner in SWARM_OWNERS at 2;
    ignores_store_data_loss: IgnoresStoreDataLoss breaks LostSessionsStop in ERASURE at 1;
    hides_loss: HidesLoss breaks LossesAreReported in ERASURE at 1;
    discards_copy: DiscardsCopy breaks LossesAreReported in STALE_FAILOVER at 1;
    restores_older_records: RestoresOlderRecords breaks LostSessionsStop in STALE_FAILOVER at 1;
    reports_takeover_as_loss: ReportsTakeoverAsLoss breaks LossReportsAreTrue in SWARM_OWNERS at 2;
    stores_before_binding: StoresBeforeBinding breaks NamesAreStable in REUSED_NAMES at 1;
    frees_name_without_marker: FreesNameWithoutMarker breaks NamesAreStable in INTERRUPTED_CREATION at 1;
    retries_unkeyed_updates: RetriesUnkeyedUpdates breaks UpdatesApplyOnce in SWARM_DAY at 7;
    relays_one_too_late: RelaysOneTooLate breaks FramesAreNumbered in SWARM_DAY at 6;
    relays_twice: RelaysTwice breaks RequestsTakeOneHop in SWARM_DAY at 23;
    propagates_drain: PropagatesDrain breaks StreamsContinue in SWARM_DAY at 13;
    signs_without_checking: SignsWithoutChecking breaks NoFalseCertificates in BYZANTINE at 1;
    skips_ledger: SkipsLedger breaks NoFalseCertificates in BYZANTINE at 5;
    counts_signer_twice: CountsSignerTwice breaks QuorumsAreValid in BYZANTINE at 5;
    quorum_off_by_one: QuorumOffByOne breaks QuorumsAreValid in BYZANTINE at 1;
    merges_additions: MergesAdditions breaks ReplicasAreEqual in BYZANTINE at 1;
    repeats_agreement: RepeatsAgreement breaks AgreementIsTrue in BYZANTINE at 1;
    omits_snapshot: OmitsSnapshot breaks SubscribersAreExact in SUBSCRIBERS at 1;
    renews_lease_behind_data: RenewsLeaseBehindData breaks ClientsAreServed in LARGE_WRITE at 1;
    full_store_rejects_deletions: FullStoreRejectsDeletions breaks ClientsAreServed in FULL_STORE at 1;
    full_store_rejects_renewals: FullStoreRejectsRenewals breaks ClientsAreServed in FULL_STORE at 1;
    continues_alone: ContinuesAlone breaks MinoritiesAreSilent in LONE_NODE at 1;
    mislabels_outputs: MislabelsOutputs breaks OutputsAreCorrect in NETWORK at 2;
    mislabels_system: MislabelsSystem breaks WhatIfsAreCorrect in NETWORK at 1;
    watch_ignores_errors: WatchIgnoresErrors breaks WatchesAreCurrent in NETWORK at 19;
    ends_restored_session: EndsRestoredSession breaks AcknowledgedUpdatesSurvive in REUSED_NAMES at 1;
    authority_ignores_replicas: AuthorityIgnoresReplicas breaks NamesAreStable in ZONE_FAILURES at 8;
    ignores_window: IgnoresWindow breaks QueuesAreBounded in BACKPRESSURE at 1;
    forgets_queued_updates: ForgetsQueuedUpdates breaks StormsDrain in STORM_IN_OUTAGE at 1;
    rejects_update_in_doubt: RejectsUpdateInDoubt breaks UpdatesApplyOnce in STORM_IN_OUTAGE at 1;
    ignores_report_order: IgnoresReportOrder breaks InputsHaveNewestValues in INPUTS at 1;
    ignores_input_order: IgnoresInputOrder breaks InputsHaveNewestValues in INPUTS at 1;
    forgets_input_times: ForgetsInputTimes breaks InputsHaveNewestValues in BRIDGE at 1;
    ignores_quorum: IgnoresQuorum breaks FalseReportsAreMasked in INPUTS at 1;
    forgets_fleet: ForgetsFleet breaks FalseReportsAreMasked in INPUTS at 1;
    hides_doubtful_inputs: HidesDoubtfulInputs breaks DoubtfulInputsAreCounted in METERS at 4;
    overlooks_dead_agents: OverlooksDeadAgents breaks OnlyDeadAgentsFallSilent in METERS at 1;
    counts_downtime_as_silence: CountsDowntimeAsSilence breaks OnlyDeadAgentsFallSilent in METERS at 1;
    checks_only_latest: ChecksOnlyLatest breaks AlarmsAreExact in NETWORK at 1;
    stores_no_alarms: StoresNoAlarms breaks AlarmsAreExact in NETWORKS at 1;
    forgets_alarm_states: ForgetsAlarmStates breaks AlarmsAreExact in NETWORKS at 1;
    checkpoint_skips_history: CheckpointSkipsHistory breaks HistoryIsExact in NETWORKS at 1;
    drops_history: DropsHistory breaks HistoryIsExact in NETWORKS at 1;
}

/// Tries `known_seed` first. If a change to the simulated code has moved the failure, searches for
/// another seed and prints it.
fn assert_detected(bug: SeededBug, invariant: Invariant, scenario: &str, known_seed: u64) {
    let text = match bug {
        SeededBug::PersistsTooLate => scenario.to_owned(),
        _ => scenario.replace("durability: interval", "durability: sync"),
    };
    let scenario = Scenario::from_yaml(&text).unwrap();
    let is_detected = |seed: &u64| {
        let violations = match bug {
            SeededBug::NondeterministicTiming => runner::check(&scenario, *seed, Some(bug)),
            _ => runner::run_with_bug(&scenario, *seed, Some(bug))
                .map(|outcome| outcome.findings.violations),
        };
        violations.unwrap().first().is_some_and(|first| first.invariant == invariant)
    };
    let mut seeds = [known_seed].into_iter().chain(1..=500);
    let seed = seeds.find(is_detected).expect("some seed exposes the bug");
    println!("detected with seed {seed}");
    if sample_or_full(MINIMIZED_SAMPLE.contains(&bug), true) {
        assert_minimized(bug, invariant, &scenario, seed);
    }
}

fn assert_minimized(bug: SeededBug, invariant: Invariant, scenario: &Scenario, seed: u64) {
    let minimal = minimize(scenario, seed, Some(bug)).unwrap().unwrap();
    println!("minimized in {} runs: {}", minimal.runs, minimal.summary());
    assert_eq!(minimal.violation.invariant, invariant);
    assert!(minimal.scenario.faults.len() <= 5);

    // The minimized scenario fails in the same way after a round trip through YAML.
    let reparsed = Scenario::from_yaml(&minimal.scenario.to_yaml()).unwrap();
    let reproduces =
        runner::check(&reparsed, seed, Some(bug)).unwrap().contains(&minimal.violation);
    // Nondeterminism does not show in every run.
    assert!(reproduces || bug == SeededBug::NondeterministicTiming);
}
