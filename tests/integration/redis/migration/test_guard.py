"""The read-only guard of `import --follow`, while the shard of the mark is unavailable."""
import contextlib
import itertools
import signal
import unittest

from following import PROMPT, Follower, address
from processes import freeze
from redis_gateway import Gateway, Redis
from secured_cluster import SecuredCluster
from shard_hash import xxh64

SHARD_COUNT = 8
MARK_SHARD = xxh64(b"r:0:\0\2notify-keyspace-events") % SHARD_COUNT
KEY_SHARD = (MARK_SHARD + 1) % SHARD_COUNT
KEY = next(f"shop:{{{n}}}" for n in itertools.count() if xxh64(b"%d" % n) % SHARD_COUNT == KEY_SHARD)


class Guard(unittest.TestCase):
    def setUp(self):
        self.cluster = cluster = self.enterContext(SecuredCluster(groups=(1, 1)))
        for command in (f"move {MARK_SHARD} 1 --wait", f"move {KEY_SHARD} 2 --wait", "user add root --role=admin", "auth enable",
                        "role add shop", "role grant-permission shop readwrite r:0:shop:", "user add shop --role=shop"):
            cluster.ctl(command)
        self.token = cluster.ctl("user token shop")
        cluster.await_rules()

    def start_gateway(self):
        return self.enterContext(Gateway(self.cluster, "--allow-anonymous", "--key-prefix=r:"))

    @contextlib.contextmanager
    def client_without_the_mark(self):
        client = self.enterContext(self.start_gateway().client())
        self.assertEqual(client("AUTH", self.token), "OK")
        process = self.cluster.server(1).process
        freeze(process)
        try:
            yield client
        finally:
            process.send_signal(signal.SIGCONT)

    def test_a_write_is_refused_only_until_the_cut_over(self):
        redis = self.enterContext(Redis(*PROMPT))
        self.enterContext(redis.client())("SET", KEY, 1)
        follower = self.enterContext(Follower(f"--from={address(redis)}", f"--to={address(self.start_gateway())}")).await_text("following")
        with self.client_without_the_mark() as client:
            for command in (("SET", KEY, 5), ("INCR", KEY), ("DEL", KEY), ("EVAL", "redis.pcall('incr', KEYS[1])", 1, KEY)):
                refused, value = client.pipeline([command, ("GET", KEY)])
                self.assertIn("READONLY", str(refused))
                self.assertEqual(value, b"1")
        follower.cut_over()
        with self.client_without_the_mark() as client:
            self.assertEqual(client("INCR", KEY), 2)


if __name__ == "__main__":
    unittest.main()
