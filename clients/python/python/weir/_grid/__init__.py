"""Power grids in pandapower's terms, on top of the general networks.

`devices` has the `columns` of a pandapower net, after its `validation`. A `state` has the positions of switches and the
like. It determines which devices have a `supply`, and a `topology` with a `table` of nodes and edges. Every change,
whether live or in a case, is sent as the difference of two tables. `plans` skips that for most outages of one branch.

`grid` is the public interface. `screening` adds to the results of what-if cases, `envelope` finds the worst loadings,
and `results` presents them.
"""
