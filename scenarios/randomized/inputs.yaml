# Agents report a load and a breaker, and bridges set two more. Their readings arrive late, shuffled,
# repeated and split by input. Then honest agents fail, and the Byzantine ones go on. Each input must
# follow the newest values, and stay within the honest ones. Run this over many seeds.
name: inputs follow the newest honest values
time_limit: 600 s
nodes: 2
node: { store: {} }
sessions:
  - name: meters
    system: { kind: network, buses: 6 }
    inputs: { honest: 3, byzantine: 2, bridges: 2, rounds: 4, every: 3 s, agents_fail: true }
  - name: expiring
    node: 1
    system: { kind: network, buses: 6 }
    inputs: { honest: 2, byzantine: 1, rounds: 4, every: 3 s, agents_fail: true, time_to_live: 12 s }
# The whole cluster is down for longer than an agent may pause.
faults:
  - { at: 13 s, kind: crash, node: 0, duration: 13 s }
  - { at: 13 s, kind: crash, node: 1, duration: 13 s }
random_faults: { max_count: 8, within: 45 s, duration: 3 s }
