"""The replacement of SciPy's sparse solvers in a running program.

`patch` rebinds SciPy's functions to those of `direct` and `krylov`, to which `wrapper` gives SciPy's parameters. They
run through `calls`, which falls back to SciPy and records each call for the `report`. `magics` is the interface for
notebooks.

Under ``python -m weir``, `startup/` waits for the import of SciPy in every process, and workers pass their statistics
through a `journal`. On `termination`, the command writes the report to its `standard_error`. Those modules and `report`
import neither NumPy nor SciPy.
"""
