"""Access to the rows behind Redis keys (gateway/redis/storage/layout.h), and a gateway that reports its work on them."""
import base64
import gzip
import json
import time
from collections import Counter

from redis_gateway import Gateway, free_ports
from server_checks import metric

# 30 of these elements fill a page.
ELEMENTS = [b"%0128d" % i for i in range(300)]
# It is too large for a delta, so LSET replaces a full page with two new ones.
LARGE_ELEMENT = b"x" * 400


def await_value(read, expected, pause_s=0.2):
    deadline = time.monotonic() + 120
    while (value := read()) != expected:
        assert time.monotonic() < deadline, f"{value} instead of {expected}"
        time.sleep(pause_s)


def parse_rows(hex_listing):
    return {bytes.fromhex(line).decode("latin-1") for line in hex_listing.split()}


def list_rows(cluster, prefix):
    result = cluster.ctl("ls", "--hex", prefix.encode().hex())
    assert result.returncode == 0, result.stderr
    return parse_rows(result.stdout)


def put_exported_rows(cluster, path):
    """Writes the rows of a compressed export, which `shardctl load` refuses."""
    steps = []
    for row in map(json.loads, gzip.decompress(path.read_bytes()).splitlines()):
        key = row["key"].encode().hex()
        value = (row["value"].encode() if "value" in row else base64.b64decode(row["value_base64"])).hex()
        steps.append(f"put_ttl {key} {row['ttl_ms']} {value}" if "ttl_ms" in row else f"put {key} {value}")
    done = cluster.ctl_as_gateway("txn", "--hex", "--timeout=25s", stdin="\n".join(steps))
    assert done.returncode == 0, done.stderr


def count_auxiliary(rows):
    """The number of auxiliary rows by head."""
    return dict(Counter(row.partition("\0\1")[0] for row in rows if "\0\1" in row))


def count_root_pages(cluster, head):
    """The length of the root's chain (storage/tree/delta.c), for a collection without a TTL."""
    value = bytes.fromhex(cluster.ctl("get", "--hex", head.encode().hex()).stdout)
    roots = value[2 + value[1]:]
    root = roots[1 if roots[0] < 0x80 else 2:]
    return root[1] if root[0] == 0x80 else 0


def auxiliary_row(head, kind, commit, number=0):
    return f"{head}\0\1{{{head}}}{kind}{commit:016x}{number:08x}"


class MeteredGateway(Gateway):
    def __init__(self, cluster, *flags, **options):
        self.metrics_port = free_ports(1)[0]
        super().__init__(cluster, f"--metrics=127.0.0.1:{self.metrics_port}", *flags, **options)

    def metric(self, name):
        return int(metric(self.metrics_port, "shardkv_redis_" + name))

    def await_passes(self, count):
        """Waits for this many complete passes that start from now on, and for their deletions."""
        target = self.metric("sweep_passes_total") + 1 + count
        await_value(lambda: self.metric("sweep_passes_total") >= target, True)
        await_value(lambda: self.metric("sweep_queued_bytes"), 0)
