"""Draws changes of a certificate, its list and its solution, which weir and the checker in Python both have to notice.

Runs in a folder with the three files. Its argument is the program weir.
"""

import json
import math
import random
import subprocess
import sys
from pathlib import Path

import check_certificate

NAMES = ["certificate", "validators", "solution"]
TEXTS = [Path(f"{name}.json").read_text() for name in NAMES]
rng = random.Random(1)


def originals():
    certificate, validators, solution = map(json.loads, TEXTS)
    return [certificate, validators, {"x": solution["x"]}]


def verdicts(documents):
    files = [Path(f"altered-{name}.json") for name in NAMES]
    for file, document in zip(files, documents):
        file.unlink(missing_ok=True)  # To overwrite it would wait for the disk.
        file.write_text(json.dumps(document))
    command = [sys.argv[1], "verify-certificate", files[0], "--validators", files[1], "--solution", files[2]]
    return subprocess.run(command, capture_output=True).returncode, check_certificate.misfit(*documents)


def places(holder, kind=()):
    """Each value as its holder and its key there, with the names that lead to it."""
    for key, value in holder.items() if isinstance(holder, dict) else enumerate(holder):
        here = (*kind, key) if isinstance(holder, dict) else kind
        yield from places(value, here) if isinstance(value, (dict, list)) else [(here, holder, key)]


def altered(value):
    if isinstance(value, str):
        at = rng.randrange(len(value))
        return value[:at] + rng.choice("0123456789abcdef") + value[at + (rng.random() < 0.9) :]
    if isinstance(value, int):
        return value ^ 1 << rng.randrange(64)
    return rng.choice([math.nextafter(value, math.inf), math.nextafter(value, -math.inf), -value, 2 * value, 0.0])


assert len(Path(check_certificate.__file__).read_text().splitlines()) <= 80
assert verdicts(originals()) == (0, None)
assert verdicts([*originals()[:2], originals()[2]["x"]]) == (0, None), "x alone is a solution, too"
told = subprocess.check_output([sys.executable, check_certificate.__file__, *(f"{name}.json" for name in NAMES)])
assert told.startswith(b"certified") and b"relative_residual_bound" in told, told
codes = []
while len(codes) < 1000:
    documents = originals()
    found = list(places(dict(zip(NAMES, documents))))
    kinds = sorted({place[0] for place in found})
    alike = [place for place in found if place[0] == kinds[len(codes) % len(kinds)]]
    (kind, holder, key), (_, other, its_key) = rng.choices(alike, k=2)
    holder[key] = other[its_key] if rng.random() < 0.2 else altered(holder[key])
    if documents != originals():
        code, misfit = verdicts(documents)
        assert code in (1, 2) and misfit, (kind, holder[key], code, misfit)
        codes.append(code)
assert codes.count(1) > 800, "most are well formed"

for signers, holds in [((2, 0, 1), True), ((0, 1), False), ((0, 1, 1), False), ((), False)]:
    documents = originals()
    documents[0]["signatures"] = [documents[0]["signatures"][at] for at in signers]
    code, misfit = verdicts(documents)
    assert (code, misfit is None) == (0 if holds else 1, holds), signers

# Whoever reads these files could take what nobody has signed for certified.
genuine = originals()[0]
statement, false_x = genuine["statement"], [666.0, 666.0]
for text in [
    json.dumps({"statement": {**statement, "nonce": "forged"}, "signatures": [], "certificate": genuine}),
    json.dumps({"x": false_x, "certificate": genuine}),
    json.dumps({**genuine, "statement": {**statement, "exact": True}}),
    json.dumps({**genuine, "solution": false_x}),
    f'{{"x": {false_x}, {json.dumps(genuine)[1:]}',
]:
    Path("forged.json").write_text(text)
    for command in [
        [sys.argv[1], "verify-certificate", "forged.json", "--validators", "validators.json"],
        [sys.executable, check_certificate.__file__, "forged.json", "validators.json"],
    ]:
        assert subprocess.run(command, capture_output=True).returncode, (command, text)
