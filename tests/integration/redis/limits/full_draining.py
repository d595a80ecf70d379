"""At a full quota or disk, removals work until the backlog is gone, and other writes are refused."""
import functools
import itertools
import os
import subprocess
import sys
import unittest
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import waiting
from cluster import Cluster
from page_rows import count_root_pages
from redis_gateway import BIN_DIR, Error, Gateway

JOBS = [b"%04d" % i + bytes(996) for i in range(1500)]
SIZES = {"small": 20, "paged": 2000, "{}untagged": 2000}
REMOVALS = ["LPOP @l", "BRPOP @l 1", "LMPOP 1 @l LEFT COUNT 2", "LREM @l 0 7", "LTRIM @l 1 -2", "RPOPLPUSH @l @l2",
            "HDEL @h 1", "SMOVE @s @s2 3", "SPOP @s", "BZPOPMIN @z 1", "ZREMRANGEBYRANK @z 0 5", "XDEL @x 9-1",
            "XREADGROUP GROUP g c BLOCK 1 STREAMS @x >", "XCLAIM @x g d 0 1-1", "XAUTOCLAIM @x g e 0 0", "XACK @x g 1-1",
            "XREADGROUP GROUP g e STREAMS @x 0", "XGROUP SETID @x g $", "XGROUP DELCONSUMER @x g e", "XGROUP DESTROY @x g",
            "XTRIM @x MAXLEN 5", "EXPIRE @h 600", "PERSIST @h", "GETEX @v EX 600", "GETDEL @v", "RENAME @s @renamed", "DEL @h"]


wait_until = functools.partial(waiting.wait_until, seconds=120, pause=0.1)


class SmallDisks(Cluster):
    def __init__(self, bin_dir):
        super().__init__(bin_dir, disk_bytes=128 << 20)

    def fill(self, number):
        disk = self.server(1, number).data
        space = os.statvfs(disk)
        subprocess.run(["fallocate", "-l", str(space.f_bavail * space.f_frsize - (13 << 20)), disk / "other"], check=True)


class Draining(unittest.TestCase):
    def start(self, cluster):
        self.cluster = self.enterContext(cluster)
        # A refusal that waits for this timeout fails the test at its socket.
        self.gateways = [self.enterContext(Gateway(cluster, "--timeout=200s")) for _ in range(2)]
        self.client = self.enterContext(self.gateways[0].client())
        self.numbers = itertools.count()
        self.client("RPUSH", "jobs", *JOBS)
        self.client.pipeline([("XGROUP", "CREATE", "log", "g", 0, "MKSTREAM"), *(("XADD", "log", n, "f", n) for n in range(1, 5001))])
        overdue_head = b"\x11" + (1).to_bytes(8, "little") + b"\x011"
        self.cluster.ctl_as_gateway("put", "--hex", "--ttl=1h", b"redis:0:overdue".hex(), overdue_head.hex()).check_returncode()
        for name, size in SIZES.items():
            pairs = [i // 2 for i in range(2 * size)]
            self.client.pipeline([("RPUSH", name + "l", *range(size)), ("SADD", name + "s", *range(size)),
                                  ("HSET", name + "h", *pairs), ("ZADD", name + "z", *pairs), ("SET", name + "v", "v" * 50 * size),
                                  *[("XADD", name + "x", f"{i}-1", "f", i) for i in range(size)], ("XGROUP", "CREATE", name + "x", "g", 0)])
        self.assertEqual(self.txn(f"put redis:a{i} value" for i in range(1200)), 0)

    def txn(self, steps):
        return subprocess.run([f"{BIN_DIR}/shardctl", "txn", "--timeout=200s"], input="\n".join(steps), text=True, timeout=90,
                              env=self.cluster.environment, check=False, stdout=subprocess.DEVNULL).returncode

    def is_full(self):
        reply = self.client("SET", f"probe{next(self.numbers)}", 1)
        return isinstance(reply, Error) and reply.text.startswith("OOM")

    def check_native_writes(self):
        self.cluster.ctl("put", "redis:a0", "other").check_returncode()
        self.assertEqual(self.cluster.ctl("put", "redis:a0", "longer").returncode, 1)
        for old, new, count in ("a", "b", 1200), ("b", "c", 3):
            deletes = [f"delete redis:{old}{i}" for i in range(count)]
            self.assertEqual(self.txn(deletes + [f"put redis:{new}{i} longer" for i in range(count)]), 1)
            self.assertEqual(self.txn(deletes + [f"put redis:{new}{i} value" for i in range(count)]), 0)

    def work(self, gateway):
        with gateway.client() as client:
            return [job for jobs in iter(lambda: client("LPOP", "jobs", 7), None) for job in jobs]

    def drain_stream(self):
        count = 0
        while reply := self.client("XREADGROUP", "GROUP", "g", "c", "STREAMS", "log", ">"):
            count += self.client("XACK", "log", "g", *(entry[0] for entry in reply[0][1]))
        self.assertEqual([count, self.client("XTRIM", "log", "MAXLEN", 0)], [5000, 5000])

    def drain(self):
        client = self.client
        wait_until(self.is_full)
        self.assertIsNone(client("GET", "overdue"))
        cursor, _ = client("SCAN", 0)
        self.assertNotEqual(cursor, b"0")
        self.assertIn(b"pagedl", client("SCAN", cursor)[1])
        self.check_native_writes()
        with self.gateways[1].client() as subscriber:
            self.assertEqual(subscriber("SUBSCRIBE", "news")[2], 1)
            wait_until(lambda: client("PUBSUB", "NUMSUB", "news")[1] == 1)
            self.assertEqual([client("PUBLISH", "news", "full"), subscriber.read()[2]], [1, b"full"])
        for name, command in itertools.product(SIZES, REMOVALS):
            self.assertNotIsInstance(client(*command.replace("@", name).split()), Error, (name, command))
        popped, pushed = client.pipeline([("LPOP", "jobs"), ("RPUSH", "jobs", bytes(5000))])
        self.assertEqual((popped, pushed.text[:3]), (JOBS[0], "OOM"))
        self.assertEqual(client.pipeline([("MULTI",), ("LPOP", "jobs"), ("EXPIRE", "pagedz", 600), ("EXEC",)])[-1], [JOBS[1], 1])
        self.assertEqual(client("EVAL", "return redis.call('SET', 'taken', redis.call('LPOP', 'jobs'))", 0), "OK")
        self.assertRegex(client("EVAL", "return redis.call('SET', 'new', 1)", 0).text, "^OOM")
        self.assertRegex(client("EVAL", "redis.call('DEL', 'none') return redis.call('SET', 'new', 1)", 0).text, "^OOM")
        with ThreadPoolExecutor() as pool:
            self.assertEqual(sorted(itertools.chain(*pool.map(self.work, self.gateways))), JOBS[3:])
        self.drain_stream()

    def test_quota(self):
        self.start(Cluster(BIN_DIR))
        self.cluster.ctl("quota", "set", "--prefix=redis:", "--bytes=100KiB").check_returncode()
        self.drain()
        hoard = "redis.call('EXPIRE', 'pagedl', 600 + ARGV[1]) return redis.call('SET', ARGV[1], string.rep('x', 50000))"
        self.assertTrue(any(isinstance(self.client("EVAL", hoard, 0, i), Error) for i in range(200)))
        self.assertEqual([self.client("EXPIRE", "pagedl", 600), self.client("FLUSHDB")], [1, "OK"])
        wait_until(lambda: not self.is_full())

    def test_removed_fields_free_space(self):
        cluster = self.enterContext(Cluster(BIN_DIR))
        self.client = self.enterContext(self.enterContext(Gateway(cluster)).client())
        self.numbers = itertools.count()
        self.client("HSET", "hash", *(word for field in range(100, 300) for word in (field, bytes(500))))
        self.client("HDEL", "hash", 201)
        self.assertEqual(count_root_pages(cluster, "redis:0:hash"), 1)
        cluster.ctl("quota", "set", "--prefix=redis:", "--bytes=50KiB").check_returncode()
        wait_until(self.is_full)
        # The first removals make space for deltas, as this quota does.
        cluster.ctl("quota", "set", "--prefix=redis:", "--bytes=1MiB").check_returncode()
        wait_until(lambda: not self.is_full())
        self.assertEqual(self.client("HDEL", "hash", *range(100, 300, 2)), 100)
        self.assertEqual(count_root_pages(cluster, "redis:0:hash"), 0)

    @unittest.skipUnless("OWN_MOUNTS" in os.environ, "cannot create a mount namespace")
    def test_disk(self):
        self.start(SmallDisks(BIN_DIR))
        leader = self.cluster.leader()
        self.cluster.fill(leader)
        wait_until(lambda: self.assertFalse(self.is_full()) or self.cluster.leader() != leader)
        for number in {1, 2, 3} - {leader}:
            self.cluster.fill(number)
        self.drain()
        for file in Path(self.cluster.work).glob("*/other"):
            file.unlink()
        wait_until(lambda: not self.is_full())


if __name__ == "__main__":
    if "OWN_MOUNTS" not in os.environ and subprocess.run(["unshare", "-rm", "true"], check=False).returncode == 0:
        os.execvpe("unshare", ["unshare", "-rm", sys.executable, *sys.argv], os.environ | {"OWN_MOUNTS": "1"})
    unittest.main()
