# The load profile of `cargo bench --bench server -- load`, scaled down by 50 in users and by 300 in
# time: heavy users with 10,000 unknowns and light ones with 1,000 arrive during a ramp-up, and then
# update their systems. Validators certify the solutions, so all five latencies are measured.
name: the load profile, scaled down
time_limit: 60 s
nodes: 4
validators: true
node: { store: { latency: 200us } }
sessions:
  - name: heavy
    users: 2
    ramp_up: 200 ms
    system: { kind: diagonally_dominant, unknowns: 10000, nonzeros: 50000 }
    costs: { starts_at: 50 ms, every: 100 ms, updates: 10, entries: 1, magnitude: 0.001 }
    client: { reconnects_after: 20 ms }
  - name: light
    users: 10
    ramp_up: 200 ms
    system: { kind: diagonally_dominant, unknowns: 1000, nonzeros: 5000 }
    costs: { starts_at: 50 ms, every: 100 ms, updates: 10, entries: 1, magnitude: 0.001 }
    client: { reconnects_after: 20 ms }
