# The heavy sessions ask for four times the CPU time that the node has. The light ones stay fast, because
# their updates run on the event loop, which preempts the workers. No heavy session starves: each solves
# its waiting updates together when its turn comes.
name: an overload stays with the sessions that cause it
time_limit: 60 s
node: { cores: 2, picoseconds_per_nonzero: 10000 }
sessions:
  - name: heavy
    users: 12
    system: { kind: diagonally_dominant, unknowns: 10000, nonzeros: 50000 }
  - name: light
    users: 4
    system: { kind: diagonally_dominant, unknowns: 1000, nonzeros: 5000 }
faults:
  # The first update of a session shows the node what its updates cost.
  - { at: 1 s, duration: 1200 ms, kind: cost_storm, session: light, rate: 100, entries: 10 }
  - { at: 1600 ms, duration: 400 ms, kind: cost_storm, session: heavy, rate: 1500, entries: 10 }
objectives:
  - { session: light, latency: 3 ms, percentile: 95 }
  - { session: heavy, latency: 200 ms, percentile: 100 }
