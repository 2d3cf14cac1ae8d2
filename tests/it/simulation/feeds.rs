//! Tests of feeds in the simulator's store.

use weir_runtime::event::Event;

use super::{events_of, run};

/// The follower is down for far longer than a feed without followers lasts.
const LONG_OUTAGE: &str = "
name: A feed during a long outage
time_limit: 12000 s
node: { store: { durability: sync, latency: 500us } }
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 3 }
    feed: loads
    persistent: true
    script:
      - { at: 10 ms, action: open }
      - { at: 50 ms, action: publish }
      - { at: 10860 s, action: publish }
      - { at: 10920 s, action: read }
faults:
  - { at: 1 s, kind: crash, duration: 3 h }
";

#[test]
fn feed_with_a_follower_survives_a_long_outage() {
    let outcome = run(LONG_OUTAGE, 1);
    let mut applied = 0;
    for record in events_of(&outcome.trace, "grid") {
        assert!(!matches!(record.event, Event::FeedGap { .. }), "{record:?}");
        if let Event::CostsAccepted { updates, .. } = record.event {
            applied += updates;
        }
    }
    assert_eq!(applied, 2);
}
