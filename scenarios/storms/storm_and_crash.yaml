# The owner of a session loses power in the middle of a storm. The backlog grows until its lease has
# expired and another node takes over. The senders retry, and no update is lost or applied twice.
name: a node fails during a storm
time_limit: 30 s
nodes: 3
node: { store: { latency: 500us, lease: 300 ms } }
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 10 }
faults:
  - { at: 500 ms, kind: cost_storm, rate: 2000, senders: 6, duration: 1500 ms }
  - { at: 1 s, kind: power_loss, node: node-0, duration: 2 s }
objectives:
  - { availability: 99.9, recovery: 1 s }
