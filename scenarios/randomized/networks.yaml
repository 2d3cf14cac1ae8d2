# Lines fail and return in storms of updates, while clients watch the limits, read alarms, flows and past
# versions, screen outages and ask for sensitivities through random nodes. Sessions are evicted between
# storms, and nodes fail. Every result is recomputed for the version that it names. Run this over many seeds.
name: networks are watched and queried during failovers
time_limit: 600 s
nodes: 3
node:
  workers: 2
  heavy_workers: 1
  picoseconds_per_nonzero: 100000
  idle_timeout: 10 s
  store: { latency: 500us, lease: 300 ms }
sessions:
  - name: small
    system: { kind: network, buses: 9 }
    history: 600 s
    costs: { starts_at: 1 ms, every: 11 s, updates: 48, burst: 24, magnitude: 0.5 }
  - name: large
    node: 1
    system: { kind: network, buses: 18 }
    history: 600 s
    costs: { starts_at: 2 ms, every: 20 ms, updates: 48, burst: 24, magnitude: 0.5 }
# The first owner of each session always fails.
faults:
  - { at: 100 ms, kind: crash, node: 0, duration: 400 ms }
  - { at: 250 ms, kind: power_loss, node: 1, duration: 500 ms }
random_faults: { max_count: 6, within: 2 s, duration: 900 ms }
