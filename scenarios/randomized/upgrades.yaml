# Three nodes are upgraded one at a time under load and faults, and one goes back and forward again.
# Inputs are the feature that the previous version lacks, so their declarations are rejected until no
# node of that version holds a lease: `lines` has them when it is opened, and `meters` gets them from
# an update. Run this over many seeds.
name: nodes of two versions run together
time_limit: 600 s
nodes: 3
previous_version: true
node: { store: { latency: 500us, lease: 300 ms } }
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 4 }
    costs: { starts_at: 10 ms, every: 50 ms, closed_loop: true, updates: 60, costs: 2 }
    client: { reconnects_after: 5 ms, subscriber_node: 2, sender_node: 1 }
  - name: lines
    system: { kind: network, buses: 6 }
    inputs: { honest: 1, bridges: 2, rounds: 6, every: 200 ms }
  - name: meters
    node: 1
    system: { kind: network, buses: 6 }
    inputs: { honest: 2, byzantine: 1, rounds: 6, every: 200 ms, declared_later: true }
faults:
  - { at: 300 ms, kind: upgrade, node: 0, duration: 50 ms }
  - { at: 700 ms, kind: upgrade, node: 1, duration: 50 ms }
  - { at: 1100 ms, kind: downgrade, node: 1, duration: 50 ms }
  - { at: 1500 ms, kind: upgrade, node: 1, duration: 50 ms }
  - { at: 2300 ms, kind: upgrade, node: 2, duration: 50 ms }
  - { at: 2700 ms, kind: downgrade, node: 1, duration: 50 ms }
  - { at: 3100 ms, kind: upgrade, node: 1, duration: 50 ms }
random_faults: { max_count: 6, within: 3 s, duration: 900 ms }
