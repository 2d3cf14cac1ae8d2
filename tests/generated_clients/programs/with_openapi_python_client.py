"""Runs a scenario of test_generated_clients.py with the client of `openapi-python-client`.

Usage: with_openapi_python_client.py URL SCENARIO DOUBLE…
"""

import json
import os
import sys

from weir_client import AuthenticatedClient, models
from weir_client.api.sessions import get_outputs, get_solution, get_system
from weir_client.api.solving import create_session
from weir_client.api.solving import solve as solve_system
from weir_client.api.updates import update_costs

# This generator sets no `Accept` header, without which `solve` responds with a stream.
client = AuthenticatedClient(sys.argv[1], token=os.environ["WEIR_KEY"], headers={"Accept": "application/json"})


def system(diagonal, initial, second, third, tolerance):
    arrays = models.MatrixArrays(values=[1, diagonal, 1], row_pointers=[0, 1, 2, 3], col_indices=[0, 1, 2])
    matrix = models.MatrixObject(rows=3, cols=3, data=arrays)
    options = models.Options(tolerance=tolerance, method=models.MethodName("direct"))
    request = models.SolveRequest(matrix=matrix, vector=[initial] * 3, options=options)
    session = call(create_session, body=request, live=True, update_every="5").session_id

    single = call(update_costs, session, body=set_entry(1, second))
    batch = call(update_costs, session, body=[set_entry(2, third)])
    return {
        "session": session,
        "versions": [single.system_version, batch.results[0].system_version],
        "x": hexadecimal(call(get_solution, session).x),
        "selected": hexadecimal(call(get_solution, session, indices=["2", "0"]).x),
        "b": hexadecimal(call(get_system, session).vector),
    }


def network(injection, weight):
    edges = models.Edges(name=["wire"], from_=["top"], to=[None], weight=[1])
    request = models.SolveRequest(edges=edges, labels=["top"], vector=[injection])
    session = call(create_session, body=request, live=True).session_id

    call(update_costs, session, body=models.CostUpdate(edge_updates=[models.EdgeUpdate(edge="wire", weight=weight)]))
    return {
        "session": session,
        "x": hexadecimal(call(get_solution, session, indices=["top"]).x),
        "flows": hexadecimal(output.value for output in call(get_outputs, session, names=["wire"]).outputs),
    }


def split_options(tolerance):
    request = identity([1, 2], options=models.Options(method=models.MethodName("direct")))
    return {"session": call(create_session, body=request, live=True, tolerance=tolerance).session_id}


def solve(*b):
    return {"x": hexadecimal(call(solve_system, body=identity(list(b))).x)}


def errors():
    return {
        "unknown": describe(get_solution.sync("missing", client=client)),
        "invalid": describe(create_session.sync(client=client, body=identity([1]))),
    }


def identity(b, **fields):
    return models.SolveRequest(matrix=[[1, 0], [0, 1]], vector=b, **fields)


def set_entry(index, value):
    return models.CostUpdate(set_costs=models.SparseVector(indices=[index], values=[value]))


def call(operation, *arguments, **parameters):
    result = operation.sync(*arguments, client=client, **parameters)
    assert not isinstance(result, models.Problem), result
    return result


def describe(problem):
    pointers = [entry.pointer for entry in problem.errors or []]
    return {"status": problem.status, "type": problem.type_, "pointers": pointers}


def hexadecimal(doubles):
    return [double.hex() for double in doubles]


scenario = {"system": system, "network": network, "options": split_options, "solve": solve, "errors": errors}[
    sys.argv[2]
]
print(json.dumps(scenario(*map(float.fromhex, sys.argv[3:]))))
