# The costs (entries of b) of a real power grid are updated eight at a time. The rate rises to 20,000
# updates per second within a fifth of a second.
name: a rising storm on a real power grid
time_limit: 10 s
node: { workers: 1 }
sessions:
  - name: ieee118
    system: { kind: ieee118 }
faults:
  - { at: 10 ms, kind: cost_storm, rate: 0, ramp_to: 20000, costs: 8, senders: 4, duration: 200 ms }
