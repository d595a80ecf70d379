"""Follower reads and stale reads through Python and shardctl.

    test_follower_reads.py BIN_DIR [unittest's arguments]

Needs PYTHONPATH and SHARDKV_LIBRARY.
"""
import asyncio
import sys
import unittest

from checks import run_tests
from cluster import Cluster, wait_until

import shardkv


class FollowerReads(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(Cluster(sys.argv[1], metrics=True))

    def follower_reads(self):
        return sum(server.metric("follower_read_total") for server in self.cluster.data_servers())

    def uses_followers(self, key, reads, **options):
        with shardkv.connect(self.cluster.controllers, reads=reads, timeout=60) as db:
            db.put("other", "")  # finds the leader
            before = self.follower_reads()
            for _ in range(8):
                db.get(key, **options)
            return self.follower_reads() > before

    def test_policy_selects_the_replicas(self):
        wait_until(lambda: not self.uses_followers("k", "leader"), "only the leader serves gets")
        self.assertFalse(self.uses_followers("k", "auto"))
        wait_until(lambda: self.uses_followers("k", "followers"), "a follower serves a get")
        wait_until(lambda: self.uses_followers("k", "leader", max_staleness=1), "a follower serves a stale get")

    def test_rate_limited_keys_are_read_from_the_leader(self):
        self.assertEqual(self.cluster.ctl("quota", "set", "--prefix=limited/", "--ops=1000/s").returncode, 0)
        wait_until(lambda: not self.uses_followers("limited/k", "followers"), "followers refuse the key")
        wait_until(lambda: not self.uses_followers("limited/k", "auto", max_staleness=1), "followers refuse stale gets")
        wait_until(lambda: self.uses_followers("free/k", "followers"), "followers serve other keys")

    def test_ttls_and_large_values(self):
        with shardkv.connect(self.cluster.controllers, reads="followers", timeout=60) as db:
            db.put("large", b"x" * 3_000_000, ttl=3600)
            self.assertTrue(3000 < db.get("large", with_ttl=True).ttl <= 3600)
            self.assertEqual([len(row.value) for row in db.get_many(["large"] * 8)], [3_000_000] * 8)

    def test_asyncio_and_shardctl(self):
        async def read():
            async with shardkv.connect_async(self.cluster.controllers, reads="followers", timeout=60) as db:
                await db.put("name", "value")
                await asyncio.sleep(0.02)
                return await db.get("name", max_staleness=0.01)

        self.assertEqual(str(asyncio.run(read())), "value")
        self.assertEqual(self.cluster.ctl("get", "--max-staleness=10ms", "name").stdout, "value")
        self.assertEqual(self.cluster.ctl("get", "--max-staleness=1s", "absent").returncode, 4)

    def test_bad_input_is_refused(self):
        self.assertRaisesRegex(ValueError, "reads is", shardkv.connect, self.cluster.controllers, reads="nearest")
        with shardkv.connect(self.cluster.controllers) as db:
            self.assertRaisesRegex(ValueError, "max_staleness", db.get, "k", max_staleness=-1)
            self.assertRaisesRegex(TypeError, "max_staleness", db.get, "k", max_staleness="1s")
            self.assertRaisesRegex(ValueError, "with_ttl", db.get, "k", max_staleness=1, with_ttl=True)
        for arguments in (["a", "b"], ["--prefix", "a"]):
            self.assertIn("single key", self.cluster.ctl("get", "--max-staleness=1s", *arguments).stderr)


if __name__ == "__main__":
    run_tests(sys.argv[2:])
