"""Power grids in pandapower's terms, on top of the general networks.

`devices` reads a pandapower net. `state` turns the positions of switches and the like into a `table` of nodes and
edges. Every change, whether live or in a case, is sent as the difference of two tables. `grid` is the public interface,
`envelope` finds the worst loadings, and `results` presents them.
"""
