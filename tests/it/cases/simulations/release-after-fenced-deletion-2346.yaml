# After crash on node-1 at 53 ms for 159.542 ms, then crash on node-1 at 171 ms for 624.245 ms, then slow peer on node-2 at 481 ms for 968.479 ms, then store fails over at 700 ms for 1.7 s, then freeze on node-2 at 2.22 s for 652.461 ms, then store fails over on node-1 at 2.6 s for 350 ms, latest-session-has-name was violated for client/grid: the client missed the name, because node-1 found an earlier session. No node resolves a name to an earlier session while the later one's binding exists in the store or on a node with a lease; once that node returns, all resolve it to the later one. Reproduced with 6 of 11 faults and 2 of 2 clients (grid, plate).
name: names are reused during failovers
time_limit: 10 s
nodes: 3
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
- name: plate
  system:
    kind: poisson_2d
    side: 4
  method: bicgstab
  preconditioner: amg
  reuse:
    steps: 16
    every: 90 ms
faults:
- node: 1
  at: 53 ms
  kind: crash
  duration: 159.542 ms
- node: 1
  at: 171 ms
  kind: crash
  duration: 624.245 ms
- node: 2
  at: 481 ms
  kind: slow_peer
  duration: 968.479 ms
- at: 700 ms
  kind: store_fails_over
  duration: 1.7 s
- node: 2
  at: 2.22 s
  kind: freeze
  duration: 652.461 ms
- node: 1
  at: 2.6 s
  kind: store_fails_over
  duration: 350 ms
