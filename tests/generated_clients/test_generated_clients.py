"""Generated clients open a session, update it and read it without losing a bit.

Doubles reach the programs and return from them in hexadecimal. What a client has sent and what it has read are each
compared with a plain HTTP read, so that errors in the two directions cannot cancel.
"""

import math
from fractions import Fraction

import pytest

# None of these is a 32-bit float.
THIRD = 1 / 3
TENTH = 0.1 + 1e-12
AFTER_ONE = math.nextafter(1, 2)
TOLERANCE = 1e-12 / 3


def doubles(texts):
    return [float.fromhex(text) for text in texts]


@pytest.fixture(scope="session")
def system(client):
    """Opens diag(1, π, 1) x = (THIRD, THIRD, THIRD). Then sets b[1] = TENTH, and in a batch b[2] = AFTER_ONE."""
    return client("system", math.pi, THIRD, TENTH, AFTER_ONE, TOLERANCE)


def test_server_receives_the_exact_doubles(server, system):
    stored = server.get(f"sessions/{system['session']}/system")
    assert stored["matrix"]["data"]["values"] == [1, math.pi, 1]
    assert stored["vector"] == [THIRD, TENTH, AFTER_ONE]


def test_updates_are_acknowledged(system):
    assert system["versions"] == [1, 2]


def test_client_reads_the_exact_doubles(server, system):
    x = doubles(system["x"])
    assert x == server.get(f"sessions/{system['session']}/solution")["x"]
    assert x == pytest.approx([THIRD, float(Fraction(TENTH) / Fraction(math.pi)), AFTER_ONE], rel=1e-14, abs=0)
    assert doubles(system["b"]) == [THIRD, TENTH, AFTER_ONE]


def test_client_selects_entries(system):
    assert system["selected"] == [system["x"][2], system["x"][0]]


def test_server_receives_the_exact_options(server, system):
    status = server.get(f"sessions/{system['session']}")
    assert (status["tolerance"], status["method"]) == (TOLERANCE, "direct")


def test_options_in_the_body_do_not_reset_those_in_the_query(server, client):
    """Opens a session with the method in the body and the tolerance in the query."""
    status = server.get(f"sessions/{client('options', 1e-11)['session']}")
    assert (status["tolerance"], status["method"]) == (1e-11, "direct")


def test_client_solves_without_a_session(client):
    """Solves I x = (THIRD, TENTH)."""
    assert doubles(client("solve", THIRD, TENTH)["x"]) == [THIRD, TENTH]


def test_client_updates_a_network_by_its_names(server, client):
    """Injects THIRD into `top`, which the edge `wire` connects to ground, and then sets its weight to TENTH."""
    report = client("network", THIRD, TENTH)
    assert server.get(f"sessions/{report['session']}/system")["edges"]["weight"] == [TENTH]
    assert doubles(report["x"]) == server.get(f"sessions/{report['session']}/solution")["x"]
    assert doubles(report["x"]) == pytest.approx([THIRD / TENTH], rel=1e-8)
    assert doubles(report["flows"]) == pytest.approx([THIRD], rel=1e-8)


def test_client_decodes_errors(client):
    """Reads an unknown session, and uploads a matrix of order 2 with a vector of length 1."""
    assert client("errors") == {
        "unknown": {"status": 404, "type": "/problems/unknown-session", "pointers": []},
        "invalid": {"status": 422, "type": "/problems/invalid-system", "pointers": ["/vector"]},
    }
