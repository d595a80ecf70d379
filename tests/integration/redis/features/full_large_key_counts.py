"""DBSIZE and INFO keyspace with more keys and deadlines than the index has memory for."""
import time
import unittest
from concurrent.futures import ThreadPoolExecutor

from cluster import free_ports
from redis_gateway import Gateway
from secured_cluster import SecuredCluster
from server_checks import metric
from waiting import eventually

KEYS, BATCH = 1_800_000, 2000
FILL = "for i = ARGV[1], ARGV[2] do redis.call('SET', i, 1, 'PXAT', ARGV[3] + i) end"


class LargeKeyCounts(unittest.TestCase):
    def assert_count(self, count):
        self.assertEqual(self.client("DBSIZE"), count)
        scanned = metric(self.port, "shardkv_key_index_scanned_total")
        eventually(lambda: self.client("INFO", "keyspace").count(b"#") == 1)
        self.assertIn(b"db0:keys=%d,expires=%d," % (count, count), self.client("INFO", "keyspace"))
        self.assertEqual(self.client("EVAL", "redis.call('PEXPIRE', 0, 1e8) return redis.call('DBSIZE')", 0), count)
        self.assertEqual(metric(self.port, "shardkv_key_index_scanned_total"), scanned)
        self.assertLessEqual(metric(self.port, "shardkv_key_index_bytes"), 32 << 20)

    def test_counts_are_exact_after_writes_and_after_a_rebuild(self):
        cluster = self.enterContext(SecuredCluster(groups=()))
        group, self.port = cluster.new_group(1), free_ports(1)[0]
        group[0].flags += [f"--metrics=127.0.0.1:{self.port}", "--memory=256MiB"]
        cluster.add_group(1)
        gateway = self.enterContext(Gateway(cluster, "--allow-anonymous", "--timeout=60s"))
        self.client = self.enterContext(gateway.client())
        self.assertEqual(self.client("DBSIZE"), 0)
        tomorrow_ms = int(time.time() + 86400) * 1000
        for first in range(0, KEYS, BATCH):
            self.assertIsNone(self.client("EVAL", FILL, 0, first, first + BATCH - 1, tomorrow_ms))
        self.assert_count(KEYS)

        group[0].kill()
        group[0].start()
        count = KEYS
        with gateway.client() as other, ThreadPoolExecutor(1) as pool:
            build = pool.submit(other, "DBSIZE")
            for first in range(1, 9000):
                count -= self.client("DEL", *range(first, KEYS, 9000))
                if build.done():
                    break
            self.assertIn(build.result(), range(count, KEYS + 1))
        self.assert_count(count)


if __name__ == "__main__":
    unittest.main()
