# Sixteen senders offer 20,000 updates per second for half a second, whatever becomes of the earlier
# ones. Each of the 10,000 updates must be applied exactly once, and x must settle afterward. With two
# cores, the one event loop saturates, and the run misses its objective for the latency.
name: a cost storm
time_limit: 10 s
node: { cores: 8 }
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 10 }
faults:
  - { at: 1 s, kind: cost_storm, session: grid, rate: 20000, senders: 16, duration: 500 ms }
objectives:
  - { availability: 100 }
  - { latency: 10 ms, percentile: 99 }
