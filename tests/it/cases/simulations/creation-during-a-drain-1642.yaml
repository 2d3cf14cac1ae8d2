# A node drains while it creates a named session, and another node takes that over and binds its name.
# The first node then used to release the name.
name: names are reused during failovers
time_limit: 120 s
nodes: 4
node:
  workers: 1
  heavy_workers: 1
  picoseconds_per_nonzero: 100000
  store:
    durability: sync
    latency: 500 us
    lease: 300 ms
    replicas: 0
    replica_lag: 100 ms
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
  at: 75 ms
  kind: lease_down
  duration: 305.765 ms
- node: 0
  at: 77 ms
  kind: store_slow
  duration: 1.174212 s
- at: 669 ms
  kind: restart
  duration: 73.9 ms
