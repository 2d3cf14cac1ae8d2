# Three clients subscribe to long solves. One reads as fast as it can, one reads slowly and receives
# conflated updates, and one stops reading and is disconnected. None of them delays another.
name: slow and stalled subscribers
time_limit: 20 s
node: { workers: 2, stall_timeout: 300 ms }
sessions:
  - name: quick
    system: { kind: poisson_2d, side: 40 }
    method: jacobi
    update_every: 1
  - name: slow
    system: { kind: poisson_2d, side: 40 }
    method: jacobi
    update_every: 1
    client: { pause: 60 ms }
  - name: stalled
    system: { kind: poisson_2d, side: 40 }
    method: jacobi
    update_every: 1
    client: { pause: 5 s, disconnects_at: 2 s }
expect:
  - { source: node-0, event: "subscriber_left stalled #1 Stalled", by: 1 s }
