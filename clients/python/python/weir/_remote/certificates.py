"""Quorum certificates: statements about a solution that the server's validators have signed."""

from __future__ import annotations

import json
import secrets
from dataclasses import dataclass, field

import numpy as np

from weir._arrays import Vector
from weir._errors import ServerError
from weir._remote.session import Session


@dataclass(frozen=True, eq=False)
class Certificate:
    """A solution that a quorum of validators has verified and signed; see :meth:`RemoteLive.certificate`.

    This client does not check the signatures. To do so, write `json` to a file and run
    ``weir verify-certificate FILE --validators validators.json --nonce NONCE``.

    Attributes
    ----------
    x : ndarray, shape (n,)
        The certified solution.
    version : int
        The version of the system that it solves.
    residual_norm_bound, relative_residual_bound : float
        Upper bounds on ``norm(b - A @ x)`` and on its ratio to ``norm(b)``, including rounding errors.
    validators : tuple of str
        Names of the validators that signed.
    nonce : str
        The signed value that shows that the certificate was issued for this request.
    json : str
        The certificate with `x` and the signatures, in the format of the HTTP API.
    """

    x: Vector
    version: int
    residual_norm_bound: float
    relative_residual_bound: float
    validators: tuple[str, ...]
    nonce: str
    json: str = field(repr=False)


def request_certificate(session: Session, nonce: str | None) -> Certificate:
    """Have the validators vote on the current solution."""
    query = {"certificate": True, "include_solution": True, "nonce": secrets.token_hex(16) if nonce is None else nonce}
    result = session.execute(
        lambda internal_id, version: session.server.request_json(
            "POST", f"verify?at_least={version}", {"session_id": internal_id, **query}
        )
    )

    if not result["certified"]:
        outcomes = ", ".join(f"{vote['validator']}: {vote['outcome']}" for vote in result["validators"])
        detail = f"{result['signed']} validators signed, but the quorum is {result['quorum']} ({outcomes})"
        raise ServerError(detail, "no_quorum", "retry, or check the logs of the validators that did not confirm")

    certificate = result["certificate"]
    statement = certificate["statement"]
    return Certificate(
        x=np.array(certificate["x"], np.float64),
        version=statement["system_version"],
        residual_norm_bound=statement["residual_norm_bound"],
        relative_residual_bound=statement["relative_residual_bound"],
        validators=tuple(signature["validator"] for signature in certificate["signatures"]),
        nonce=statement["nonce"],
        json=json.dumps(certificate),
    )
