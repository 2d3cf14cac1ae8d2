name: a recorded history is replayed during failovers and a storm
time_limit: 600 s
nodes: 3
node:
  store: { latency: 500us, lease: 300 ms }
sessions:
  - name: grid
    system: { kind: history, path: day.ndjson, speed: 0.5 }
  - name: neighbor
    system: { kind: network, buses: 9 }
    costs: { starts_at: 2 ms, every: 20 ms, updates: 48, burst: 24, magnitude: 0.5 }
faults:
  - { at: 10 ms, kind: crash, node: 0, duration: 400 ms }
random_faults: { max_count: 4, within: 2 s, duration: 900 ms }
