#!/usr/bin/env bash
# Compares single solves by weir, SciPy and (if installed) PETSc on the same Matrix Market files.
#
#   benches/peers.sh                            all systems (about 15 minutes)
#   benches/peers.sh dominant-10k power-grid    selected systems
#
# Requires python3 with venv. benches/peers/install.sh lists the optional dependencies.
set -euo pipefail
cd "$(dirname "$0")/.."
work=target/peers
programs=$(benches/peers/install.sh)
python=$(awk -F'\t' '$1 == "python" {print $2}' <<<"$programs")
petsc=$(awk -F'\t' '$1 == "petsc" {print $2}' <<<"$programs")

bench=$(cargo bench --locked --no-run --bench solver --message-format=json 2>/dev/null |
  python3 -c 'import json, sys
for line in sys.stdin:
    message = json.loads(line)
    if message.get("target", {}).get("name") == "solver" and message.get("executable"):
        print(message["executable"])')

# This system is written last.
if [ ! -f "$work/systems/convection-250k.mtx" ]; then
  "$bench" write "$work/systems"
fi
"$python" benches/peers/compare_solves.py --weir "$bench" --systems "$work/systems" ${petsc:+--petsc "$petsc"} "$@"
