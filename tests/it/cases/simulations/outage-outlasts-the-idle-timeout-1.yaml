# The store is down for longer than the idle timeout, so no client can use the session. The session
# used to end meanwhile, and was deleted when the store returned.
name: an outage of the store is no idle time
time_limit: 120 s
nodes: 2
node:
  idle_timeout: 20 s
  store: { durability: sync, lease: 1 s }
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 3 }
    costs: { starts_at: 50 s, every: 10 ms, updates: 3, costs: 1 }
    client: { disconnects_at: 1 s, reconnects_after: 48 s }
faults:
  - { at: 2 s, kind: store_down, duration: 40 s }
expect:
  - { source: node-0, event: session_ended grid idle, by: 50 s, never: true }
  - { source: node-0, event: costs_accepted, after: 50 s, by: 51 s }
