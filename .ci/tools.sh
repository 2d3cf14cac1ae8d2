# shellcheck shell=bash
# Finds or installs the tools of `.ci/run` and `.ci/release`. Their versions are in .ci/requirements.
#
# Tools are installed in .tools, and Rust targets with rustup. Debian packages are installed only if CI is set or the
# user agrees.

fail() {
  echo "$1" >&2
  exit 1
}

has() { command -v "$1" >/dev/null 2>&1; }

as_root() { if [ "$(id -u)" = 0 ]; then "$@"; else sudo "$@"; fi; }

user_agrees() { # QUESTION
  local answer
  [ -t 0 ] && read -r -p "$1 [y/N] " answer && [[ $answer == [yY]* ]]
}

install_packages() { # PACKAGES…: of Debian
  has apt-get || fail "the tests need the equivalents of these Debian packages: $*"
  if [ -z "${CI:-}" ] && ! user_agrees "The tests need these system packages: $*. Install them with apt-get?"; then
    fail "the tests need system packages; install them, and run this again:"$'\n'"  sudo apt-get install $*"
  fi
  echo "installing $*"
  as_root apt-get update -qq
  as_root env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "$@" >/dev/null
}

# An argument is PACKAGE, or PACKAGE:EVIDENCE, where EVIDENCE is a command or an absolute path that the package
# provides. By default it is the command with the package's name.
need_packages() {
  local requirement evidence missing=()
  for requirement in "$@"; do
    evidence=${requirement#*:}
    has "$evidence" || [[ $evidence == /* && -e $evidence ]] || missing+=("${requirement%%:*}")
  done
  [ ${#missing[@]} = 0 ] || install_packages "${missing[@]}"
}

install_if_changed() { # STAMP REQUIREMENTS COMMAND…: runs the command, unless the file STAMP has this text
  [ "$(cat "$1" 2>/dev/null)" != "$2" ] || return 0
  echo "installing $(grep -v '^[#-]' <<<"$2" | paste -s -d ' ' -)"
  rm -f "$1"
  "${@:3}"
  echo "$2" >"$1"
}

pinned() { grep "^$2[=@]" ".ci/requirements/$1.txt"; } # ECOSYSTEM PACKAGE: prints the package with its version

need_pip_packages() { # ENVIRONMENT FILE: installs a requirements file in .tools/ENVIRONMENT
  [ -x ".tools/$1/bin/pip" ] || python3 -m venv ".tools/$1"
  install_if_changed ".tools/$1/$(basename "$2").stamp" "$(cat "$2")" \
    ".tools/$1/bin/pip" install --quiet --disable-pip-version-check --requirement "$2"
}

need_npm_packages() { # PREFIX GROUP [OPTIONS…]: adds the dependencies of the group's package.json to PREFIX
  local list packages
  list=$(node -p "Object.entries(require('./.ci/requirements/npm/$2/package.json').dependencies)
    .map(entry => entry.join('@')).join(' ')")
  read -r -a packages <<<"$list"
  install_if_changed "$1/node_modules/.$2.stamp" "$list" \
    npm install --silent --no-audit --no-fund --save-exact --prefix "$1" "${@:3}" "${packages[@]}"
}

need_conda_package() { # PACKAGE [COMMAND]: uses the command on the PATH, or installs it from conda-forge
  has "${2:-$1}" || need_conda_environment "$1"
  PATH=$PATH:$PWD/.tools/conda/$1/bin
}

need_conda_environment() { # PACKAGE
  local package
  package=$(pinned conda "$1")
  install_if_changed ".tools/conda/$1/$1.stamp" "$package" create_conda_environment "$1" "$package"
}

create_conda_environment() { # NAME PACKAGE=VERSION…
  has micromamba || fail "the tests need \`${*:2}\`; install that (or micromamba) and run this again"
  # With --quiet, micromamba does not print its errors either.
  micromamba create --yes --prefix "$PWD/.tools/conda/$1" --channel conda-forge "${@:2}" >/dev/null
}

need_crate() { # PROGRAM [OPTIONS…]: uses the program on the PATH, or compiles it without optimization
  PATH=$PATH:$PWD/.tools/cargo/bin
  has "$1" || cargo install --quiet --locked --debug --root .tools/cargo "${@:2}" "$(pinned cargo "$1")"
}

need_rust_target() { # TARGET
  [ -d "$(rustc --print target-libdir --target "$1")" ] || rustup target add "$1" ||
    fail "the tests need Rust's standard library for $1; install it and run this again"
}

setup_node() { # uses the Node.js on the PATH if it is recent enough, which Debian's and Ubuntu's are not
  if ! has node || [ "$(node -p 'parseInt(process.versions.node)')" -lt 26 ]; then
    need_conda_environment nodejs
    PATH=$PWD/.tools/conda/nodejs/bin:$PATH
  fi
}

setup_browser() {
  need_packages "chromium:${CHROMIUM:-chromium}"
  setup_node
  need_npm_packages .tools browser
}

setup_python() {
  python3 -c 'import ensurepip, venv' >/dev/null 2>&1 || install_packages python3-venv
  python3 -c 'import sys; sys.exit(sys.version_info < (3, 11))' ||
    fail "the tests need Python 3.11 or later; put it on the PATH as python3, and run this again"
  need_pip_packages python .ci/requirements/pip/base.txt
}

setup_lint() {
  need_packages shellcheck
  setup_python
  need_pip_packages python .ci/requirements/pip/lint.txt
  setup_node
  need_npm_packages .tools lint
}

setup_nextest() { need_conda_package cargo-nextest; }

setup_solver() {
  setup_nextest
  setup_python
  need_pip_packages python .ci/requirements/pip/solver.txt
}

setup_default() {
  # One list, so that the user is asked once.
  need_packages gcc:cc shellcheck "chromium:${CHROMIUM:-chromium}" curl openssl pkg-config \
    bsdutils:script procps:/bin/kill strace redis-server nginx:/usr/sbin/nginx prometheus:promtool \
    prometheus-alertmanager haproxy:/usr/sbin/haproxy
  setup_lint
  setup_solver
  setup_browser
  need_npm_packages .tools server
  need_npm_packages .tools/openapi-typescript openapi-typescript
  need_pip_packages python .ci/requirements/pip/server.txt
  need_pip_packages mcp .ci/requirements/pip/mcp.txt
}

setup_libraries() { # the libraries that the tutorials and the heavy Python tests use
  setup_default
  need_pip_packages python .ci/requirements/pip/system.txt
}

setup_heavy() {
  setup_libraries
  need_npm_packages .tools system
  need_pip_packages schemathesis .ci/requirements/pip/schemathesis.txt
  has websocat || pkg-config --exists openssl || install_packages libssl-dev
  need_crate websocat
}

setup_mqtt() { need_packages mosquitto:/usr/sbin/mosquitto mosquitto-clients:mosquitto_pub jq; }

redis_servers() { grep -v '^#' .ci/requirements/conda-redis.txt; } # prints each as PACKAGE=VERSION

setup_redis() { # installs each server in .tools/conda/PACKAGE-VERSION; Valkey also has the commands of Redis
  local server
  need_packages openssl
  setup_nextest
  for server in $(redis_servers); do
    install_if_changed ".tools/conda/${server/=/-}/stamp" "$server" create_conda_environment "${server/=/-}" "$server"
  done
}

setup_repository() {
  setup_python
  setup_browser
  need_conda_package mdbook
  need_conda_package cargo-deny
  need_conda_package actionlint
}

setup_deployment() {
  need_packages podman runc mmdebstrap systemd:systemd-analyze
  setup_default
  need_conda_package kubernetes-server kube-apiserver
  need_conda_package kubernetes-client kubectl
  need_conda_package etcd
  need_conda_package docker-compose
  need_npm_packages .tools/artillery artillery --ignore-scripts
}

setup_benchmarks() {
  local library
  setup_solver
  # Gmsh needs all but the first two.
  for library in cholmod:libsuitesparse-dev petsc_real:libpetsc-real-dev \
    GLU:libglu1-mesa GL:libgl1 Xcursor:libxcursor1 Xft:libxft2 Xinerama:libxinerama1; do
    python3 -c "import ctypes.util; assert ctypes.util.find_library('${library%:*}')" 2>/dev/null ||
      install_packages "${library#*:}"
  done
  need_pip_packages python benches/requirements.txt
}

setup_c() {
  need_packages pkg-config g++ gfortran cmake make valgrind libsuitesparse-dev:/usr/include/suitesparse/klu.h
  pkg-config --exists eigen3 || install_packages libeigen3-dev
  setup_solver
  need_crate cbindgen

  # Debian's package depends on MPI and PETSc, which its headers and its serial static libraries do not need.
  if [ ! -e /usr/include/cvode/cvode.h ] && [ ! -e .tools/sundials/usr ]; then
    has apt-get || fail "the tests need SUNDIALS; install it and run this again"
    mkdir -p .tools/sundials
    (cd .tools/sundials && apt-get download -qq libsundials-dev && dpkg-deb --extract ./*.deb .) ||
      fail "cannot download SUNDIALS; run \`sudo apt-get update\`, and run this again"
  fi
}

setup_frameworks() { # uses the PyTorch and the scikit-sparse of the Python on the PATH, or those of conda-forge
  local python=python3 list packages
  setup_python
  if ! python3 -c 'import sksparse, torch; assert sksparse.__version__ >= "0.5"' 2>/dev/null; then
    list=$(grep -v '^#' .ci/requirements/conda-frameworks.txt | paste -s -d ' ' -)
    read -r -a packages <<<"$list"
    install_if_changed .tools/conda/frameworks/stamp "$list" create_conda_environment frameworks "${packages[@]}"
    python=.tools/conda/frameworks/bin/python
  fi
  [ -x .tools/frameworks/bin/pip ] || "$python" -m venv --system-site-packages .tools/frameworks
  need_pip_packages frameworks .ci/requirements/pip/frameworks.txt
}

setup_generated_clients() {
  need_packages default-jre-headless:java golang-gopkg-validator.v2-dev:/usr/share/gocode/src/gopkg.in/validator.v2
  setup_python
  need_pip_packages generators .ci/requirements/pip/generators.txt
  # That Debian package brings Debian's Go, which is older than the generated client requires.
  need_conda_environment go-nocgo
  PATH=$PWD/.tools/conda/go-nocgo/bin:$PATH
}

setup_emulation() {
  [ "$(uname -sm)" = "Linux x86_64" ] || fail "emulating other processors needs Linux on x86-64"
  need_packages qemu-user:qemu-x86_64
  setup_nextest
}

setup_arm() {
  setup_emulation
  need_packages gcc-aarch64-linux-gnu:aarch64-linux-gnu-gcc libc6-dev-arm64-cross:/usr/aarch64-linux-gnu/lib/libc.so
  need_rust_target aarch64-unknown-linux-gnu
}
