"""A new gateway on servers of 0.3.0, which SHARDKV_OLD_BIN_DIR has, and through their upgrade."""
import os
import subprocess
import sys
import unittest

from cluster import Cluster
from page_rows import await_value, count_root_pages
from redis_gateway import BIN_DIR, Gateway, Redis

OLD_BIN_DIR = os.environ["SHARDKV_OLD_BIN_DIR"]
KEYS = [f"key:{i}" for i in range(1500)]


def mset(keys, value):
    return ["MSET", *(word for key in keys for word in (key, value))]


def writes_deltas(cluster, client):
    """Whether a small change to a large list uses the format that gateways of 0.3.0 cannot read."""
    client("RPUSH", "list", *KEYS)
    client("LPOP", "list")
    count = count_root_pages(cluster, "redis:0:list")
    client("DEL", "list")
    return count > 0


def old_gateway(cluster):
    gateway = Gateway(cluster)
    gateway.command[0] = f"{OLD_BIN_DIR}/shardkv-redis"
    return gateway


class Upgrade(unittest.TestCase):
    def check_unfinished(self, client):
        small, large, other = client.pipeline([("SET", "small", 1, "EX", 1000), mset(KEYS, "new"), ("INCR", "small")])
        self.assertEqual((small, other), ("OK", 2))
        self.assertRegex(large.text, "^ERR .*not executed.*shardctl upgrade finish")
        self.assertIn("shardctl upgrade finish", client("SET", KEYS[0], "x" * 9_000_000).text)
        self.assertIn("shardctl upgrade finish", client("HSETEX", "hash", "EX", 1000, "FIELDS", 1, "a", 1).text)
        self.assertIn("shardctl upgrade finish", client("XGROUP", "CREATE", "stream", "g", 0, "MKSTREAM").text)
        self.assertEqual(client("MGET", *KEYS), [b"old"] * len(KEYS))
        self.assertEqual(client.pipeline([("RPUSH", "jobs", "job"), ("BLPOP", "jobs", 0)]), [1, [b"jobs", b"job"]])
        self.assertEqual(client("DBSIZE"), len(KEYS) + 1)
        self.assertRegex(client("INFO", "keyspace"), rb"^# Keyspace\r\n(# Incomplete|db0:keys=1501,|db0:.*\n# Approximate db0)")

    def check_import_scans(self, cluster):
        with Redis() as redis, redis.client() as source, Gateway(cluster, f"--key-prefix={redis.port}:") as gateway:
            source.pipeline([("SET", "a", 1, "EX", 1000), ("XADD", "events", "*", "a", 1)])
            command = [gateway.command[0], "import", f"--from=127.0.0.1:{redis.port}", f"--to=127.0.0.1:{gateway.port}"]
            self.assertEqual(subprocess.run([*command, "--follow"], capture_output=True, timeout=120, check=False).returncode, 1)
            self.assertIn(b"keys verified: 2", subprocess.check_output(command, timeout=120))
            source("XGROUP", "CREATE", "events", "g", 0)
            done = subprocess.run(command, capture_output=True, timeout=120, check=False)
            self.assertEqual((done.returncode, b"consumer groups" in done.stderr), (1, True), done)

    def test_large_commits_are_refused_until_the_upgrade_is_finalized(self):
        with Cluster(OLD_BIN_DIR) as cluster, Gateway(cluster) as gateway, gateway.client() as client:
            for at in range(0, len(KEYS), 500):
                self.assertEqual(client(*mset(KEYS[at:at + 500], "old")), "OK")
            self.check_unfinished(client)
            self.check_import_scans(cluster)
            overdue = b"\x11" + (1).to_bytes(8, "little") + b"\x011"
            cluster.ctl_as_gateway("put", "--hex", "--ttl=1h", b"redis:0:overdue".hex(), overdue.hex()).check_returncode()
            self.assertIsNone(client("GET", "overdue"))
            self.assertEqual(cluster.ctl("ttl", "redis:0:overdue").returncode, 0, "the gateway's own clock has deleted a key")
            cluster.bin_dir = BIN_DIR
            cluster.processes["c"].kill()
            cluster.processes["c"].wait()
            cluster.start("c", "shardctrler", "--id", "1", "--peers", f"1={cluster.controllers}", "--shards", str(cluster.shards))
            for number in (1, 2, 3):
                cluster.kill(number)
                cluster.start_replica(number)
            await_value(lambda: client("EXISTS", "small"), 1)
            self.check_unfinished(client)
            self.check_import_scans(cluster)
            self.assertEqual(cluster.ctl("put", "redis:0:small", "x").returncode, 1)
            with old_gateway(cluster) as old, old.client() as other:
                self.assertEqual(other("SET", "by-old", 1), "OK")
            with Gateway(cluster) as restarted, restarted.client() as other:
                self.assertFalse(writes_deltas(cluster, other))
                other("SUBSCRIBE", "__keyevent@0__:del")
                await_value(lambda: cluster.ctl("upgrade", "finish").returncode, 0)
                with Gateway(cluster) as newest, newest.client() as operator:
                    await_value(lambda: operator("CONFIG", "SET", "notify-keyspace-events", "Eg"), "OK")
                client("DEL", "small")
                self.assertEqual(other.read()[2], b"small")
            await_value(lambda: writes_deltas(cluster, client), True)
            self.assertEqual(client(*mset(KEYS, "new")), "OK")
            self.assertEqual(client("MGET", *KEYS), [b"new"] * len(KEYS))
            self.assertEqual(client("HSETEX", "hash", "EX", 1000, "FIELDS", 1, "a", 1), 1)
            with old_gateway(cluster) as old, old.client() as other:
                self.assertIn("upgrade it", other("SET", "by-old", 2).text)
                self.assertIn("not written by this version", other("HSET", "hash", "a", 2).text)


if __name__ == "__main__":
    if not os.path.exists(f"{OLD_BIN_DIR}/shardkv"):
        print(f"SKIP: {OLD_BIN_DIR} has no programs")
        sys.exit(77)
    unittest.main()
