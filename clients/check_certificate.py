"""Checks a certificate of weir without weir: pip install pynacl blake3

    python check_certificate.py certificate.json validators.json [solution.json]
"""

import json
import struct
import sys
from pathlib import Path
from uuid import UUID

from blake3 import blake3
from nacl.exceptions import CryptoError
from nacl.signing import VerifyKey


def digest(numbers):
    """That of b or x. Adding 0 turns -0 into 0."""
    return blake3(b"".join(struct.pack("<d", number + 0.0) for number in numbers)).digest()


def unhex(text):
    return struct.unpack("32s", bytes.fromhex(text))[0]


def signed_message(statement):
    """What validators sign."""
    return b"".join([
        b"weir confirmed 1\n",
        unhex(statement["validators_digest"]),
        UUID(statement["session_id"]).bytes,
        struct.pack("<Q", statement["system_version"]),
        *(unhex(statement[f"{part}_digest"]) for part in ("matrix", "vector", "solution")),
        struct.pack("<Q", statement["unknowns"]),
        struct.pack("<dd", statement["residual_norm_bound"], statement["relative_residual_bound"]),
        statement["nonce"].encode(),
    ])


def reject_duplicate_fields(pairs):
    """Of two with one name, other readers might take the one that was not checked."""
    return dict(pairs) if len(dict(pairs)) == len(pairs) else sys.exit("not certified: a member comes twice")


def find_problem(certificate, validators, solution=None):
    """What does not fit, or None."""
    try:
        if "statement" not in certificate and "x" not in certificate:
            certificate = certificate["certificate"]
        statement, signatures = certificate["statement"], certificate["signatures"]
        if len(statement) != 10 or set(certificate) - {"statement", "signatures", "x"}:
            return "it has members that nobody has signed"
        keys = {validator["name"]: unhex(validator["public_key"]) for validator in validators["validators"]}
        if len(set(keys.values())) != len(validators["validators"]):
            return "two validators have one name or one key"
        listed = b"".join(key + name.encode() + b"\n" for name, key in keys.items())
        if blake3(listed).digest() != unhex(statement["validators_digest"]):
            return "it names another list of validators"
        for signature in signatures:
            VerifyKey(keys[signature["validator"]]).verify(signed_message(statement), bytes.fromhex(signature["signature"]))
        if len({signature["validator"] for signature in signatures}) != len(signatures):
            return "a validator has signed twice"
        if len(signatures) < 2 * len(keys) // 3 + 1:
            return "too few validators have signed"
        for x in (certificate.get("x"), solution["x"] if isinstance(solution, dict) else solution):
            if x is not None and digest(x) != unhex(statement["solution_digest"]):
                return "it is about another solution"
    except (AttributeError, CryptoError, KeyError, TypeError, ValueError, struct.error) as error:
        return repr(error)
    return None


if __name__ == "__main__":
    if len(sys.argv) not in (3, 4):
        sys.exit(__doc__)
    documents = [json.loads(Path(name).read_bytes(), object_pairs_hook=reject_duplicate_fields) for name in sys.argv[1:]]
    if problem := find_problem(*documents):
        sys.exit(f"not certified: {problem}")
    print("certified:", json.dumps(documents[0].get("certificate", documents[0])["statement"], indent=2))
