# Agents report to a session whose solutions are certified, while nodes fail and a validator lies. A
# second agent begins to lie too. Run this over many seeds.
name: reports are certified
time_limit: 120 s
nodes: 4
validators: true
node:
  store: { latency: 500us, lease: 300 ms }
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 3 }
    agents: { honest: 4, byzantine: 1, aggregation: median, rounds: 6, every: 30 ms }
    client: { reconnects_after: 10 ms }
faults: [{ at: 300 ms, kind: false_reports, agent: 2, duration: 400 ms }]
random_faults: { max_count: 4, within: 900 ms, duration: 600 ms }
random_byzantine_faults: { max_count: 2, within: 900 ms, duration: 500 ms }
random_storms: { max_count: 1, within: 500 ms, duration: 200 ms, rate: 200 }
