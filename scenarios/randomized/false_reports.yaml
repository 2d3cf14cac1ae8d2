# Agents report the same entries of b, and a minority of them is Byzantine. The aggregated values
# must stay within the range of the honest reports, even after a failover. Run this over many seeds.
name: false reports are masked
time_limit: 60 s
nodes: 3
node:
  workers: 1
  heavy_workers: 1
  store: { latency: 500us, lease: 300 ms }
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 4 }
    agents: { honest: 3, byzantine: 2, aggregation: median, rounds: 8, every: 20 ms }
    client: { reconnects_after: 10 ms, sender_node: 1 }
  - name: dominant
    node: 1
    system: { kind: diagonally_dominant, unknowns: 20, nonzeros: 80 }
    agents: { honest: 5, byzantine: 2, aggregation: trimmed_mean, rounds: 5, every: 25 ms }
    verification_interval: 2
    client: { reconnects_after: 10 ms, load_balanced: true }
  # These agents also join, fall silent, expire and return.
  - name: expiring
    node: 2
    system: { kind: resistor_grid, side: 3 }
    agents: { honest: 3, byzantine: 1, aggregation: median, rounds: 24, every: 20 ms, time_to_live: 160 ms, silence: 0.3 }
    client: { reconnects_after: 10 ms, load_balanced: true }
faults: [{ at: 400 ms, kind: crash, duration: 500 ms }]
random_faults: { max_count: 5, within: 1 s, duration: 600 ms }
random_storms: { max_count: 1, within: 500 ms, duration: 200 ms, rate: 200 }
