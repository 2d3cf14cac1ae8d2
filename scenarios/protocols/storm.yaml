# A sender writes its updates when they are due, without waiting. The first one is a batch of its own.
# The others queue in the stream until that is durable, and then go to the session as one batch.
name: A cost storm
time_limit: 10 s
node: { store: { latency: 10 ms } }
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 3 }
    method: direct
    verification_interval: 0
    costs: { starts_at: 1 s, every: 1 ms, updates: 1, costs: 1 }
faults:
  - { at: 50 ms, kind: cost_storm, rate: 500, duration: 8 ms }
replay: { from: 50 ms, to: 200 ms }
