"""Ordered prefixes for tests. `cluster` is a cluster.Cluster, such as TwoGroups, or a cluster of nodes.py."""
import base64
import collections
import json
import random
import threading
import time

Range = collections.namedtuple("Range", "shard group start end")
TRANSIENT_EXIT_CODES = (3, 6, 7)


def as_bytes(key):
    return key.encode() if isinstance(key, str) else key


def ctl(cluster, *arguments):
    """Returns shardctl's JSON output. Repeats the command while the cluster is unavailable."""
    deadline = time.monotonic() + 120
    while True:
        result = cluster.run(*arguments, "--json")
        if result.returncode == 0:
            return json.loads(result.stdout)
        is_transient = result.returncode in TRANSIENT_EXIT_CODES or "try again" in result.stderr
        assert is_transient and time.monotonic() < deadline, result
        time.sleep(0.1)


def change(cluster, action, key, wait):
    result = ctl(cluster, "ordered", action, "--hex", as_bytes(key).hex(), "--yes", "--wait-timeout=20s")
    if wait:
        settle(cluster)
    return result


def settle(cluster):
    ctl(cluster, "wait", "--wait-timeout=20s")


def add(cluster, prefix, automatic=False):
    """Also pauses automatic splits and merges, unless `automatic` is set."""
    if not automatic:
        ctl(cluster, "ordered", "pause")
    return change(cluster, "add", prefix, wait=not automatic)


def split(cluster, key, wait=True):
    return change(cluster, "split", key, wait)


def merge(cluster, key, wait=True):
    """Undoes split(cluster, key)."""
    return change(cluster, "merge", key, wait)


def ranges(cluster, prefix=b""):
    """The ranges that start with `prefix`, in key order. Their bounds are bytes."""
    found = [Range(item["shard"], item["group"], base64.b64decode(item["start_base64"]), base64.b64decode(item["end_base64"]))
             for listed in ctl(cluster, "ordered", "list", "--base64")["prefixes"] for item in listed["ranges"]]
    return sorted((item for item in found if item.start.startswith(as_bytes(prefix))), key=lambda item: item.start)


def range_of(cluster, key):
    return [item for item in ranges(cluster) if item.start <= as_bytes(key)][-1]


def move(cluster, key, group=None, wait=True):
    """Migrates the range of `key` to `group`, or to the next group."""
    found = range_of(cluster, key)
    if group is None:
        groups = [item["id"] for item in ctl(cluster, "query")["groups"] if not item["departed"]]
        group = next((other for other in groups if other > found.group), groups[0])
    ctl(cluster, "move", str(found.shard), str(group), "--force")
    if wait:
        settle(cluster)


class Churn:
    """A context manager whose thread keeps splitting at `keys`, moving and merging. `counts` has its finished steps."""

    def __init__(self, cluster, keys, seed=1, pause=0.05):
        self.cluster = cluster
        self.keys = [as_bytes(key) for key in keys]
        self.random = random.Random(seed)
        self.pause = pause
        self.counts = collections.Counter()
        self.error = None
        self.stop = threading.Event()
        self.thread = threading.Thread(target=self.run)

    def __enter__(self):
        self.thread.start()
        return self

    def __exit__(self, *error):
        self.stop.set()
        self.thread.join()
        if self.error:
            raise self.error

    def run(self):
        steps = (split, split, move, merge, split, move, merge, merge)
        try:
            while not self.stop.wait(self.pause):
                step = steps[self.counts.total() % len(steps)]
                starts = {item.start for item in ranges(self.cluster)}
                useful = [key for key in self.keys if (key in starts) != (step is split)]
                step(self.cluster, self.random.choice(useful or self.keys), wait=step is move)
                self.counts[step.__name__] += 1
        except Exception as error:  # noqa: BLE001 (the main thread raises it)
            self.error = error

    def has_done(self, times=1):
        """Whether each kind of step has run so often. Raises the thread's error."""
        if self.error:
            raise self.error
        return all(self.counts[name] >= times for name in ("split", "move", "merge"))
