# An agent and a validator lie, and the session's owner loses power
# in a storm. No update is lost, and a quorum certifies the result.
# With the server's default lease, the takeover comes half a second later.
name: a swarm under attack
time_limit: 60 s
nodes: 4
validators: true
node:
  store: {}
sessions:
  - name: grid
    system: { kind: ieee118 }
    agents: { honest: 5, aggregation: median, rounds: 30, every: 20 ms }
    client: { reconnects_after: 10 ms }
faults:
  - { at: 300 ms, kind: false_reports, agent: 1, duration: 2 s }
  - { at: 300 ms, kind: false_verdict, node: 3, duration: 600 ms }
  - { at: 600 ms, kind: cost_storm, rate: 100, senders: 2, duration: 7 s, timeout: 5 s }
  - { at: 1100 ms, kind: power_loss, node: 0, duration: 5 s }
objectives:
  - { availability: 99.9, recovery: 1 s }
