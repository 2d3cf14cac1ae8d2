#!/usr/bin/env bash
# Installs or builds the libraries that weir is compared with, under target/peers. Prints a line
# `name<TAB>program` for each one that is available, and reports the others on standard error.
#
#   python       a virtual environment with NumPy, SciPy, pyamg and PARDISO (pypardiso)
#   petsc        a Python with petsc4py and hypre: apt-get install python3-petsc4py-real
#   eigen        eigen_updates.cpp: apt-get install libeigen3-dev
#   suitesparse  suitesparse_updates.c (CHOLMOD and KLU): apt-get install libsuitesparse-dev
set -euo pipefail
cd "$(dirname "$0")/../.."
work=$PWD/target/peers
mkdir -p "$work"

if [ ! -x "$work/venv/bin/python" ]; then
  python3 -m venv "$work/venv" >&2
fi
for package in numpy scipy pyamg pypardiso; do
  if ! "$work/venv/bin/python" -c "import $package" 2>/dev/null; then
    "$work/venv/bin/pip" install --quiet "$package" >&2 || echo "skipping $package: pip could not install it" >&2
  fi
done
if "$work/venv/bin/python" -c 'import numpy, scipy' 2>/dev/null; then
  printf 'python\t%s\n' "$work/venv/bin/python"
fi

if /usr/bin/python3 - <<'PYTHON' 2>/dev/null
import glob, sys
sys.path[:0] = glob.glob("/usr/lib/petscdir/petsc*/*-real/lib/python3/dist-packages")
import numpy, petsc4py
PYTHON
then
  printf 'petsc\t%s\n' /usr/bin/python3
else
  echo "skipping PETSc: not installed; run apt-get install python3-petsc4py-real" >&2
fi

build() {
  local name=$1 source=$2
  shift 2
  if [ ! -x "$work/$name" ] || [ "$source" -nt "$work/$name" ]; then
    "$@" -o "$work/$name" 2>"$work/$name.log" || {
      echo "skipping $name: the build failed; see target/peers/$name.log" >&2
      return
    }
  fi
  printf '%s\t%s\n' "$name" "$work/$name"
}
build eigen benches/peers/eigen_updates.cpp \
  g++ -O3 -march=native -I/usr/include/eigen3 benches/peers/eigen_updates.cpp
build suitesparse benches/peers/suitesparse_updates.c \
  gcc -O3 -I/usr/include/suitesparse benches/peers/suitesparse_updates.c -lcholmod -lklu -lm
