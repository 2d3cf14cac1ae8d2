"""A real API server accepts the generated manifests, and its controllers create their pods.

No kubelet runs, so the pods stay pending. tests/tools/deploy/kubernetes.rs runs their commands.
"""

import json
import subprocess

import pytest

from conftest import ROOT, WEIR, eventually, free_port, run

WORKFLOW = (ROOT / "deploy/workflow.yaml").read_text()
MINIMAL = """
apiVersion: flow-nexus.ruv.io/v1
kind: SolverWorkflow
metadata: {name: "no", description: "\\ta\\nb"}
spec:
  agents: [{name: "on", type: solver, replicas: 2, resources: {cpu: 1.5}}]
  authentication: {type: none}
"""


@pytest.fixture(scope="module")
def kubectl(tmp_path_factory):
    """Starts a control plane, and returns the command for its administrator."""
    home = tmp_path_factory.mktemp("kubernetes")
    etcd, peers, api = [free_port() for _ in range(3)]
    run("openssl", "genrsa", "-out", home / "accounts.key", "2048")
    (home / "tokens.csv").write_text("token,admin,admin,system:masters\n")

    kubectl = ["kubectl", f"--kubeconfig={home}/config", f"--cache-dir={home}/cache"]
    for setting in [
        f"set-cluster test --server=https://127.0.0.1:{api} --insecure-skip-tls-verify",
        "set-credentials test --token=token",
        "set-context test --cluster=test --user=test",
        "use-context test",
    ]:
        run(*kubectl, "config", *setting.split())

    store = f"http://127.0.0.1:{etcd}"
    processes = []

    def spawn(command):
        with open(home / f"{command.split()[0]}.log", "w") as log:
            processes.append(subprocess.Popen(command.split(), cwd=home, stdout=log, stderr=log))

    try:
        spawn(
            f"etcd --listen-client-urls {store} --advertise-client-urls {store} "
            f"--listen-peer-urls http://127.0.0.1:{peers}"
        )
        spawn(
            f"kube-apiserver --etcd-servers={store} --bind-address=127.0.0.1 --secure-port={api} --cert-dir=. "
            "--advertise-address=10.0.0.1 --endpoint-reconciler-type=none --service-cluster-ip-range=10.96.0.0/24 "
            "--token-auth-file=tokens.csv --service-account-issuer=https://localhost "
            "--service-account-key-file=accounts.key --service-account-signing-key-file=accounts.key"
        )

        is_ready = [*kubectl, "get", "--raw=/readyz"]
        eventually("the API server is ready", lambda: subprocess.run(is_ready, capture_output=True).returncode == 0)
        spawn("kube-controller-manager --kubeconfig=config --leader-elect=false --secure-port=0")
        yield kubectl
    finally:
        for process in processes:
            process.kill()
            process.wait()


def restricted_namespace(kubectl, name):
    """Creates a namespace, and returns the commands for it: `kubectl`, and a strict `apply`."""
    run(*kubectl, "create", "namespace", name)
    run(
        *kubectl,
        "label",
        "namespace",
        name,
        *(f"pod-security.kubernetes.io/{mode}=restricted" for mode in ["enforce", "warn"]),
    )
    kubectl = [*kubectl, f"--namespace={name}"]
    return kubectl, [*kubectl, "apply", "--validate=strict", "--warnings-as-errors", "-f", "-"]


@pytest.mark.parametrize("text, nodes", [(WORKFLOW, 6), (MINIMAL, 2)], ids=["example", "minimal"])
def test_manifests_are_accepted_and_their_pods_are_admitted(kubectl, tmp_path, text, nodes):
    kubectl, apply = restricted_namespace(kubectl, f"nodes-{nodes}")
    (tmp_path / "workflow.yaml").write_text(text)
    for flags, mode in [(["--secrets", "secrets"], ["--server-side"]), (["--kubernetes"], [])]:
        run(*apply, *mode, input=run(WEIR, "workflow", "workflow.yaml", *flags, cwd=tmp_path))

    def get(kind, selector=None):
        selector = [f"--selector={','.join(map('='.join, selector.items()))}"] if selector else []
        return json.loads(run(*kubectl, "get", kind, *selector, "--output=json"))["items"]

    eventually("all pods and that of Redis are admitted", lambda: len(get("pods")) == nodes + 1)
    eventually("the budget covers the nodes", lambda: get("pdb")[0]["status"]["expectedPods"] == nodes)
    selectors = [service["spec"]["selector"] for service in get("services")]
    selectors += [policy["spec"]["podSelector"]["matchLabels"] for policy in get("networkpolicies")]
    assert sorted(len(get("pods", selector)) for selector in selectors) == [1, 1, nodes, nodes, nodes]

    maps = {config_map["metadata"]["name"].rsplit("-")[-1]: config_map["data"] for config_map in get("configmaps")}
    assert maps["workflow"]["workflow.yaml"] == text
    (tmp_path / "weir.yml").write_text(maps["prometheus"]["weir.yml"])
    run("promtool", "check", "config", "--syntax-only", tmp_path / "weir.yml")


def test_privileged_pod_would_be_rejected(kubectl):
    _, apply = restricted_namespace(kubectl, "control")
    manifests = (ROOT / "deploy/kubernetes.yaml").read_text()
    for old, new, error in [
        ("allowPrivilegeEscalation: false", "allowPrivilegeEscalation: true", "PodSecurity"),
        ("readinessProbe:", "readynessProbe:", "unknown field"),
    ]:
        done = subprocess.run(
            [*apply, "--dry-run=server"], input=manifests.replace(old, new), capture_output=True, text=True
        )
        assert done.returncode != 0
        assert error in done.stderr
