# The owner of a session loses power in the middle of a storm, just after it has renewed its lease. The
# backlog grows until that has expired and another node takes over. The senders retry, and no update is
# lost or applied twice. The lease and the durability are the server's defaults.
name: a node fails during a storm
time_limit: 30 s
nodes: 3
node: { store: {} }
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 10 }
faults:
  - { at: 500 ms, kind: cost_storm, rate: 300, senders: 6, duration: 10 s, timeout: 5 s }
  - { at: 3100 ms, kind: power_loss, node: node-0, duration: 5 s }
objectives:
  - { availability: 99.9, recovery: 1 s }
