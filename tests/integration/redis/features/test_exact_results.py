"""HyperLogLogs have Redis's bytes, and searches its digits and order, in cases that the differential test rarely reaches."""
import random
import unittest

from cluster import Cluster
from page_rows import list_rows
from redis_gateway import BIN_DIR, Error, Gateway, Redis

SPARSE = b"HYLL\1" + bytes(10) + b"\x80"


def setUpModule():
    global cluster, ours, theirs
    enter = unittest.enterModuleContext
    cluster = enter(Cluster(BIN_DIR))
    ours, theirs = (enter(enter(server).client()) for server in (Gateway(cluster), Redis()))


class Case(unittest.TestCase):
    def setUp(self):
        self.rng = random.Random(1)

    def compare(self, *commands):
        for command, actual, expected in zip(commands, ours.pipeline(commands), theirs.pipeline(commands)):
            self.assertTrue(actual == expected, f"{command!r:.200}: {actual!r:.300} instead of {expected!r:.300}")


class HyperLogLog(Case):
    def crowded(self):
        """A sparse value with many runs that could be joined."""
        runs, left = [], 16384
        while left:
            code = min(left, self.rng.choice([1, 1, 1, 2, 3, 4])) - 1
            runs.append(bytes(self.rng.choice([[code], [0x40, code], [0x80 + code], [0x80 + code], [0x84 + code]])))
            left -= code + 1
        return SPARSE + b"".join(runs)

    def test_growth(self):
        for limit in (0, 100, 3000):
            self.compare(("CONFIG", "SET", "hll-sparse-max-bytes", limit), ("DEL", "a", "b"))
            for size in range(1, 40, 2):
                elements = [self.rng.randbytes(self.rng.randrange(20)) for _ in range(size * size)]
                self.compare(("PFADD", "a", *elements), ("PFMERGE", "b", "a"), ("PFCOUNT", "a"), ("MGET", "a", "b"))

    def test_runs_are_split_and_joined_alike(self):
        self.compare(("CONFIG", "SET", "hll-sparse-max-bytes", 100_000), ("MSET", "a", self.crowded(), "b", self.crowded()),
                     ("PFADD", "a", *range(3000)), ("PFMERGE", "b", "a"), ("MGET", "a", "b"), ("PFDEBUG", "GETREG", "b"))

    def test_large_counts(self):
        for low in range(0, 36, 5):
            groups = [sum(self.rng.choice([low, low + 1, 51]) << 6 * i for i in range(4)).to_bytes(3, "little") for _ in range(64)]
            self.compare(("SET", "a", b"HYLL\0" + SPARSE[5:] + b"".join(groups) * 64), ("PFCOUNT", "a"))

    def test_corrupt_values_are_refused(self):
        for runs in (b"", b"\x7f", b"\x7f\xfe", b"\x7f\xff\xff", b"\x7f\xff" * 300_000):
            self.compare(("SET", "a", SPARSE + runs))
            replies = ours.pipeline([("PFCOUNT", "a"), ("PFADD", "a", 1), ("PFMERGE", "a"), ("PFDEBUG", "GETREG", "a"), ("GET", "a")])
            self.assertEqual(replies, [Error("INVALIDOBJ Corrupted HLL object detected")] * 4 + [SPARSE + runs])

    def test_a_known_element_writes_nothing(self):
        self.assertEqual(ours.pipeline([("PFADD", "known", 1), ("WATCH", "known"), ("PFADD", "known", 1), ["MULTI"], ["EXEC"]]),
                         [1, "OK", 0, "OK", []])


class Geo(Case):
    def near(self, center):
        scale = 10 ** self.rng.uniform(-6, 2)
        return [max(-limit, min(limit, at + self.rng.uniform(-scale, scale))) for at, limit in zip(center, (180, 85.05112878))]

    def test_searches_at_all_scales_and_edges(self):
        for center in ((0, 0), (13, 52), (-70, -67), (100, 81), (180, 10), (-180, -85), (180, 85.05112878)):
            self.compare(("DEL", "g"), ("GEOADD", "g", *(word for i in range(60) for word in (*self.near(center), i))),
                         ("GEOPOS", "g", *range(60)), ("GEOHASH", "g", *range(60)), *(("GEODIST", "g", 0, i, "ft") for i in range(60)))
            sizes = [10 ** self.rng.uniform(-1, 7.7) for _ in range(100)]
            self.compare(*(("GEOSEARCH", "g", "FROMLONLAT", *self.near(center), *shape, "m")
                           for size in sizes for shape in (("BYRADIUS", size), ("BYBOX", size, size * self.rng.uniform(0, 3)))))
            self.compare(("GEORADIUS", "g", *center, 5000, "mi", "STOREDIST", "g"), ("ZRANGE", "g", 0, -1, "WITHSCORES"))

    def test_a_search_reads_only_its_cells(self):
        """The page of a distant member is missing."""
        ours("GEOADD", "far", *(word for i in range(5) for word in (i * 30 + 5, 10, str(i) * 5000)))
        last_page = max(list_rows(cluster, "redis:0:far\0"))
        cluster.ctl_as_gateway("delete", "--hex", last_page.encode().hex()).check_returncode()
        with Gateway(cluster) as uncached, uncached.client() as client:
            self.assertEqual(client("GEORADIUS", "far", 35, 10, 100, "km"), [b"1" * 5000])
            self.assertIn("corrupt", client("GEORADIUS", "far", 35, 10, 20000, "km").text)


if __name__ == "__main__":
    unittest.main()
