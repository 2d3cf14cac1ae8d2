# The full load of the specification on one node with eight cores: 1,000 sessions, and each second
# 50,000 matrix updates, 1,000 verification probes and 10,000 streamed iterations. It is the load of
# `cargo bench --bench server -- load`, for four seconds. `benches/capacity.py` varies its scale and
# its nodes. Use a release build.
name: the full load on eight cores
time_limit: 120 s
node:
  cores: 8
  max_sessions: 4000
  store: { latency: 200us }
sessions:
  - name: heavy
    users: 100
    ramp_up: 2 s
    system: { kind: diagonally_dominant, unknowns: 10000, nonzeros: 50000 }
  - name: light
    users: 500
    ramp_up: 2 s
    system: { kind: diagonally_dominant, unknowns: 1000, nonzeros: 5000 }
  - name: idle
    users: 400
    ramp_up: 2 s
    system: { kind: diagonally_dominant, unknowns: 1000, nonzeros: 5000 }
  # 20 solves per second, each of which streams 500 iterations.
  - name: solve
    users: 80
    ramp_up: 4 s
    system: { kind: poisson_2d, side: 10 }
    method: jacobi
    damping: 0.001
    max_iterations: 500
    update_every: 1
    verification_interval: 0
    client: { opens_at: 3 s }
faults:
  - { at: 3 s, duration: 4 s, kind: cost_storm, session: heavy, rate: 833, entries: 10, verifications: 17, drains_within: 60 s }
  - { at: 3 s, duration: 4 s, kind: cost_storm, session: light, rate: 4167, entries: 10, verifications: 83, drains_within: 60 s }
  # This keeps the idle sessions open.
  - { at: 3 s, duration: 4 s, kind: cost_storm, session: idle, rate: 1, drains_within: 60 s }
