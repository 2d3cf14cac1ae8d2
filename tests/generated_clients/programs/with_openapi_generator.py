"""Runs a scenario of test_generated_clients.py with the client of `openapi-generator -g python`.

Usage: with_openapi_generator.py URL SCENARIO DOUBLE…
"""

import json
import os
import sys

import weir_client as api

client = api.ApiClient(api.Configuration(host=sys.argv[1], access_token=os.environ["WEIR_KEY"]))
solving = api.SolvingApi(client)
sessions = api.SessionsApi(client)
updates = api.UpdatesApi(client)


def system(diagonal, initial, second, third, tolerance):
    values = api.MatrixObjectDataAnyOf([1, diagonal, 1])
    arrays = api.MatrixArrays(values=values, row_pointers=[0, 1, 2, 3], col_indices=[0, 1, 2])
    matrix = api.Matrix(api.MatrixObject(rows=3, cols=3, data=api.MatrixObjectData(arrays)))
    options = api.Options(tolerance=tolerance, method=api.MethodName("direct"))
    request = api.SolveRequest(matrix=matrix, vector=[initial] * 3, options=options)
    session = solving.create_session(request, live=True, update_every="5").session_id

    single = updates.update_costs(session, api.CostRequest(set_entry(1, second)))
    batch = updates.update_costs(session, api.CostRequest([api.CostRequestAnyOfInner(set_entry(2, third))]))
    return {
        "session": session,
        "versions": [single.actual_instance.system_version, batch.actual_instance.results[0].system_version],
        "x": hexadecimal(sessions.get_solution(session).x),
        "selected": hexadecimal(sessions.get_solution(session, indices=["2", "0"]).x),
        "b": hexadecimal(sessions.get_system(session).vector),
    }


def network(injection, weight):
    edges = api.Edges(name=["wire"], var_from=[api.Id("top")], to=[None], weight=[1])
    request = api.SolveRequest(edges=edges, labels=["top"], vector=[injection])
    session = solving.create_session(request, live=True).session_id

    edge = api.EdgeUpdate(edge=api.EdgeId(api.Id("wire")), weight=weight)
    updates.update_costs(session, api.CostRequest(api.CostUpdate(edge_updates=[edge])))
    return {
        "session": session,
        "x": hexadecimal(sessions.get_solution(session, indices=["top"]).x),
        "flows": hexadecimal(output.value for output in sessions.get_outputs(session, names=["wire"]).outputs),
    }


def split_options(tolerance):
    request = identity([1, 2], options=api.Options(method=api.MethodName("direct")))
    return {"session": solving.create_session(request, live=True, tolerance=tolerance).session_id}


def solve(*b):
    return {"x": hexadecimal(solving.solve(identity(list(b))).x)}


def errors():
    return {
        "unknown": problem_of(sessions.get_solution, "missing"),
        "invalid": problem_of(solving.create_session, identity([1])),
    }


def identity(b, **fields):
    return api.SolveRequest(matrix=api.Matrix([[1, 0], [0, 1]]), vector=b, **fields)


def set_entry(index, value):
    return api.CostUpdate(set_costs=api.SparseVector(indices=[api.Id(index)], values=[value]))


def problem_of(operation, argument):
    try:
        operation(argument)
    except api.ApiException as error:
        problem = error.data
        pointers = [entry.pointer for entry in problem.errors or []]
        return {"status": problem.status, "type": problem.type, "pointers": pointers}


def hexadecimal(doubles):
    return [double.hex() for double in doubles]


scenario = {"system": system, "network": network, "options": split_options, "solve": solve, "errors": errors}[
    sys.argv[2]
]
print(json.dumps(scenario(*map(float.fromhex, sys.argv[3:]))))
