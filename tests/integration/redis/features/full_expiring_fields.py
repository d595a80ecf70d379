"""A hash stays usable while many of its fields expire."""
import time
import unittest
from concurrent.futures import ThreadPoolExecutor

from cluster import Cluster
from page_rows import await_value, list_rows
from redis_gateway import BIN_DIR, Gateway

COUNT = 1_000_000


class ExpiringFields(unittest.TestCase):
    def setUp(self):
        self.cluster = self.enterContext(Cluster(BIN_DIR))
        self.gateways = [self.enterContext(Gateway(self.cluster)) for _ in range(2)]
        self.client = self.enterContext(self.gateways[0].client(timeout=600))

    def test_a_million_fields_expire_together(self):
        client = self.client
        client("HSET", "h", "kept", 1)
        self.assertEqual(client("HSETEX", "h", "PX", 1000, "FIELDS", COUNT, *(word for i in range(COUNT) for word in (i, ""))), 1)
        await_value(lambda: client("HEXISTS", "h", 0), 0)
        for command, expected in [("HLEN h", 1), ("HINCRBY h kept 1", 2), ("HSET h 7 x", 1), ("HDEL h 7 8", 1),
                                  ("HGETALL h", [b"kept", b"2"]), ("HRANDFIELD h", b"kept")]:
            began = time.monotonic()
            self.assertEqual(client(*command.split()), expected, command)
            print(f"{command}: {time.monotonic() - began:.3f} s", flush=True)
        for pages_max in range(20_000, -1, -1000):
            await_value(lambda pages_max=pages_max: len(list_rows(self.cluster, "redis:0:h\0")) <= pages_max, True, pause_s=5)
        self.assertEqual(client("HGETALL", "h"), [b"kept", b"2"])

    def test_concurrent_readers_never_see_the_length_grow(self):
        self.client.pipeline([["MULTI"], *(("HSETEX", "h", "PX", 1000 + i, "FIELDS", 1, i, "") for i in range(4000)), ["EXEC"]])
        lengths = [4000]

        def read(gateway):
            with gateway.client() as client:
                while previous := lengths[-1]:
                    length = client("HLEN", "h")
                    self.assertLessEqual(length, previous)
                    lengths.append(length)

        with ThreadPoolExecutor(16) as pool:
            list(pool.map(read, self.gateways * 8))
        print(f"{sum(0 < length < 4000 for length in lengths)} reads while fields expired", flush=True)


if __name__ == "__main__":
    unittest.main()
