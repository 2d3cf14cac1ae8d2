"""Compose accepts deploy/compose.yaml, and the files that it mounts agree with it. Nothing is run."""

import json
import os
import subprocess
from pathlib import Path

from conftest import KEY, ROOT, run

CONFIG = ["docker-compose", "--file", ROOT / "deploy/compose.yaml", "config", "--format=json"]


def test_compose_file_is_valid_and_prometheus_scrapes_every_node():
    services = json.loads(run(*CONFIG, env=os.environ | {"WEIR_KEY": KEY}))["services"]
    mounts = [mount for service in services.values() for mount in service.get("volumes", []) if mount["type"] == "bind"]
    assert len(mounts) == 5
    assert all(Path(mount["source"]).is_file() for mount in mounts)
    prometheus = ROOT / "deploy/compose/prometheus.yml"
    run("promtool", "check", "config", "--syntax-only", prometheus)
    nodes = [name for name, service in services.items() if service["image"].startswith("weir:")]
    assert len(nodes) == 3
    assert all(f'"{name}:3000"' in prometheus.read_text() for name in nodes)


def test_prometheus_is_reachable_only_from_grafana():
    services = json.loads(run(*CONFIG, env=os.environ | {"WEIR_KEY": KEY}))["services"]
    assert services["prometheus"]["network_mode"] == "service:grafana"
    assert "--web.listen-address=127.0.0.1:9090" in services["prometheus"]["command"]
    assert "http://127.0.0.1:9090" in (ROOT / "deploy/compose/datasource.yml").read_text()


def test_plain_http_is_published_only_on_localhost():
    services = json.loads(run(*CONFIG, env=os.environ | {"WEIR_KEY": KEY}))["services"]
    assert {port["host_ip"] for service in services.values() for port in service.get("ports", [])} == {"127.0.0.1"}
    nodes = [service for service in services.values() if service["image"].startswith("weir:")]
    assert {node["environment"]["WEIR_ALLOW_PLAIN_HTTP"] for node in nodes} == {"true"}


def test_compose_file_asks_for_a_key():
    done = subprocess.run(CONFIG, env=os.environ | {"WEIR_KEY": ""}, capture_output=True, text=True)
    assert done.returncode != 0
    assert "WEIR_KEY" in done.stderr
