# A session is evicted to the store after a worker panic. Its client requests it while the node is
# frozen, and is partitioned at the very instant at which the restore is due to start. The next
# request must restore the session. (Simultaneous events run in the order in which they were
# scheduled; the clock fault is there only to schedule the partition last.)
name: a client disconnects while its session is being restored
time_limit: 60 s
node: { store: { durability: interval, latency: 500us } }
sessions:
  - name: dominant
    system: { kind: diagonally_dominant, unknowns: 120, nonzeros: 600 }
    costs: { starts_at: 3 ms, every: 5 ms, closed_loop: true, updates: 6, costs: 1 }
    client: { opens_at: 2 ms, reconnects_after: 20 ms }
faults:
  - { at: 12 ms, kind: worker_panic }
  - { at: 15 ms, kind: freeze, duration: 30 ms }
  - { at: 44 ms, kind: clock_ahead, duration: 1 ms }
  - { at: 45 ms, kind: partition }
