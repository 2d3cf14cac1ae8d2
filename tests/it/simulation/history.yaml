name: a recorded history is replayed during failovers and a storm
time_limit: 600 s
nodes: 3
node:
  store: { latency: 500us, lease: 300 ms }
sessions:
  - name: grid
    system: { kind: history, path: day.ndjson, speed: 0.5 }
  - name: neighbor
    system: { kind: poisson_2d, side: 4 }
faults:
  - { at: 5 ms, kind: cost_storm, session: neighbor, rate: 200, duration: 200 ms }
  - { at: 10 ms, kind: crash, node: 0, duration: 400 ms }
  - { at: 100 ms, kind: power_loss, node: 1, duration: 400 ms }
