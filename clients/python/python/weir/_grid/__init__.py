"""Power grids in pandapower's terms, on top of the general networks.

`devices` has the `columns` of a pandapower net, after its `validation`. A `state` has the positions of switches and the
like. It determines which devices have a `supply`, and a `topology` with a `table` of nodes and edges. Every change,
whether live or in a case, is sent as the difference of two tables. `plans` skips that for most outages of one branch.

The solver has that table as a `model`, in which powers and branch switches are inputs with their `input_names`. Their
values are `readings`. `sharing` has the model for a server, where other clients set them too.

`opening`, `grid` and `remote` are the public interface. `screening` adds to the results of what-if cases, `envelope`
finds the worst loadings, and `results` presents them.
"""
