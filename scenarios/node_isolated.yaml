# A session has left for the store after its worker failed. Its client wants it back while the node stands still,
# and is cut off in the very instant in which the node tells it to fetch it: the next who asks does. (What falls on
# the same instant happens in the order in which it was planned; the clock's fault has the partition planned last.)
name: who was to fetch a session is gone
time_limit: 60 s
node: { store: { durability: interval, latency: 500us } }
sessions:
  - name: dominant
    system: { kind: diagonally_dominant, unknowns: 120, nonzeros: 600 }
    costs: { starts_at: 3 ms, every: 5 ms, updates: 6, costs: 1 }
    client: { opens_at: 2 ms, reconnects_after: 20 ms }
faults:
  - { at: 12 ms, kind: worker_panic }
  - { at: 15 ms, kind: freeze, duration: 30 ms }
  - { at: 44 ms, kind: clock_ahead, duration: 1 ms }
  - { at: 45 ms, kind: partition }
