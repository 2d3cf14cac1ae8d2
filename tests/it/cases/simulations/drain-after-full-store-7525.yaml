# Minimized regression case; run with seed 7525. The store loses the session and is then full. Only
# the checkpoint that the owner writes while it shuts down saves the session.
name: the owner shuts down before it retries a full store
time_limit: 10 s
nodes: 4
node:
  cores: 64
  cpu_costs: { factor: 0 }
  workers: 1
  heavy_workers: 1
  picoseconds_per_nonzero: 100000
  memory_limit: 54000
  store:
    durability: sync
    latency: 500 us
    bandwidth: 1000000
    lease: 300 ms
sessions:
- name: fourth
  system:
    kind: convection_diffusion
    side: 5
    peclet: 10.0
  method: hybrid
  client:
    opens_at: 3 ms
    reconnects_after: 5 ms
    sender_node: 3
  costs:
    starts_at: 7 ms
    every: 70 ms
    closed_loop: true
    updates: 6
    costs: 1
    entries: 0
    magnitude: 0.1
    unkeyed_every: 3
faults:
- node: 0
  at: 394 ms
  kind: store_down
  duration: 336.163 ms
- node: 3
  at: 479 ms
  kind: store_loses_all
- node: 3
  at: 627 ms
  kind: store_full
  duration: 210.519 ms
- at: 881 ms
  kind: restart
  duration: 13.4 ms
