# After store down on node-2 at 425 ms for 220.221 ms, then store full at 681 ms, then store fails over at 700 ms for 1.7 s, then store loses all on node-2 at 1.723 s, acknowledged-updates-survive was violated for client/grid: the client missed the session. An update acknowledged as durable is in every later state, despite any crash. Reproduced with 4 of 11 faults and 1 of 2 clients (grid).
name: names are reused during failovers
time_limit: 10 s
nodes: 4
node:
  cores: 64
  cpu_costs: { factor: 0 }
  workers: 1
  heavy_workers: 1
  picoseconds_per_nonzero: 100000
  store:
    durability: sync
    latency: 500 us
    lease: 300 ms
sessions:
- name: grid
  system:
    kind: resistor_grid
    side: 3
  method: hybrid
  reuse:
    steps: 28
    every: 50 ms
  persistent: true
faults:
- node: 2
  at: 425 ms
  kind: store_down
  duration: 220.221 ms
- at: 681 ms
  kind: store_full
- at: 700 ms
  kind: store_fails_over
  duration: 1.7 s
- node: 2
  at: 1.723 s
  kind: store_loses_all
