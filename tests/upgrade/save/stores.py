"""Saves the same sessions as a folder, a backup and a Redis dump, with what the server has reported of each."""

import json
import shutil

from tests.deploy.conftest import run

from .server import LONG_LEASE, running_redis, serving
from .sessions import populate

# The marker of a deleted session expires after this time. The tests pass without it, but should see it.
LONG_RETENTION = ["--max-session-duration", "200000h"]


def save_stores(weir, scratch, target):
    """Returns the format of the set: the later of those of the folder and of Redis."""
    with serving(weir, scratch / "folder-node", "--store", target / "folder") as server:
        in_folder = populate(server)
        run(weir, "backup", target / "backup.weir", f"http://127.0.0.1:{server.port}")
    folder_format = int((target / "folder/format").read_text())

    with running_redis(scratch / "redis") as (store, url):
        with serving(weir, scratch / "redis-node", "--store", url, *LONG_LEASE, *LONG_RETENTION) as server:
            in_redis = populate(server)
        check_nothing_expires(store)
        assert store.redis("SAVE").strip() == "OK"
        shutil.copy(store.folder / "dump.rdb", target)
        redis_format = int(store.redis("GET", "weir:format"))

    expected = {"folder": in_folder, "redis": in_redis, "backup": in_folder}
    (target / "expected.json").write_text(json.dumps(expected, indent=1) + "\n")
    return max(folder_format, redis_format)


def check_nothing_expires(store):
    """A dump keeps the expiry of its keys, so the tests would begin to fail on that day."""
    for key in store.redis("KEYS", "*").split():
        is_deletion_marker = store.redis("HGET", key, "owner").strip() == "deleted"
        assert is_deletion_marker or int(store.redis("TTL", key)) == -1, f"the key {key} would expire"
