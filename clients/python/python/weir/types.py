"""The types of results and options."""

from weir._live import Entries, Verification
from weir._network import Outputs
from weir._outputs import OutputValue, OutputValues, Sensitivities
from weir._pagerank import PageRank, TopRanks
from weir._patch.patch import Patch
from weir._patch.report import CallSite
from weir._scipy import Inertia
from weir._solve import Method, Preconditioner, Undetermined
from weir._states import State
from weir._what_if import CaseResult, Island, ViolationCounts, WhatIfResults

__all__ = [
    "CallSite",
    "CaseResult",
    "Entries",
    "Inertia",
    "Island",
    "Method",
    "Outputs",
    "OutputValue",
    "OutputValues",
    "PageRank",
    "Patch",
    "Preconditioner",
    "Sensitivities",
    "State",
    "TopRanks",
    "Undetermined",
    "Verification",
    "ViolationCounts",
    "WhatIfResults",
]
