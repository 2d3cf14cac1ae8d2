# A subscriber pauses after each batch of frames. The solve does not wait for it. Once the
# subscriber's queue is full, its iteration updates are conflated, but the frames that state facts
# all arrive.
name: A slow subscriber
time_limit: 60 s
node: { picoseconds_per_nonzero: 10000000 }
sessions:
  - name: grid
    system: { kind: poisson_2d, side: 12 }
    method: jacobi
    update_every: 1
    verification_interval: 0
    script:
      - { at: 0 s, action: solve, pause: 10 s }
replay: { actors: true }
