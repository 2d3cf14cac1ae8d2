# Five agents report the loads of a real power
# grid, and four nodes certify its solution.
name: a swarm on the IEEE 118-bus grid
time_limit: 60 s
nodes: 4
validators: true
node:
  store: {}
sessions:
  - name: grid
    system: { kind: ieee118 }
    agents:
      honest: 5
      aggregation: median
      rounds: 60
      every: 20 ms
    client: { reconnects_after: 10 ms }
