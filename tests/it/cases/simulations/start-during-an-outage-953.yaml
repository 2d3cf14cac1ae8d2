# Node 2 restarts while the replicas are stalled, so it cannot acquire `large`. No client asks for that
# session again, and it used to stay in the store for good.
name: a node starts during an outage of the store
time_limit: 60 s
nodes: 3
node:
  workers: 2
  heavy_workers: 1
  picoseconds_per_nonzero: 100000
  idle_timeout: 10 s
  store: { latency: 500 us, lease: 300 ms }
sessions:
  - name: small
    system: { kind: network, buses: 9 }
    costs: { starts_at: 1 ms, every: 11 s, updates: 27, costs: 0, magnitude: 0.5, burst: 24 }
  - name: large
    node: 1
    system: { kind: network, buses: 18 }
    costs: { starts_at: 2 ms, every: 20 ms, updates: 1, costs: 0, magnitude: 0.5, burst: 24 }
faults:
  - { at: 213 ms, kind: crash }
  - { at: 250 ms, kind: power_loss, node: 1, duration: 500 ms }
  - { at: 1078 ms, kind: replicas_stall, node: 2, duration: 53.3 ms }
  - { at: 1122 ms, kind: power_loss, node: 2 }
expect:
  - { source: node-2, event: restarted with 0 sessions, after: 1100 ms, by: 1130 ms }
  - { source: node-2, event: session_restored large, after: 1130 ms, by: 1500 ms }
