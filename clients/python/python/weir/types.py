"""The types of results and options."""

from weir._factorization.drop_ins import Inertia
from weir._live.inputs import InputValue, Reporter
from weir._live.network import Outputs
from weir._live.outputs import OutputValue, OutputValues, Sensitivities
from weir._live.states import State
from weir._live.system import Entries, Verification
from weir._live.what_if import CaseResult, Island, ViolationCounts, WhatIfResults
from weir._pagerank import PageRank, TopRanks
from weir._patch.patch import Patch
from weir._patch.report import CallSite
from weir._remote.alarms import Alarm
from weir._solve import Method, Preconditioner, Undetermined

__all__ = [
    "Alarm",
    "CallSite",
    "CaseResult",
    "Entries",
    "Inertia",
    "InputValue",
    "Island",
    "Method",
    "Outputs",
    "OutputValue",
    "OutputValues",
    "PageRank",
    "Patch",
    "Preconditioner",
    "Reporter",
    "Sensitivities",
    "State",
    "TopRanks",
    "Undetermined",
    "Verification",
    "ViolationCounts",
    "WhatIfResults",
]
