"""What the differential test cannot show about hashes, sets and sorted sets: size, cursors, randomness and blocking."""
import collections
import unittest

from cluster import Cluster, wait_until
from redis_gateway import BIN_DIR, Error, Gateway


class Collections(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cluster = cls.enterClassContext(Cluster(BIN_DIR))
        cls.gateways = [cls.enterClassContext(Gateway(cluster)) for _ in range(2)]

    def setUp(self):
        self.first, self.second = (self.enterContext(gateway.client()) for gateway in self.gateways)
        self.first("DEL", "a", "b", "c")

    def test_a_scan_across_gateways_and_changes_returns_each_lasting_member_once(self):
        self.first("SADD", "a", *range(3000))
        cursor, seen = 0, []
        for step in range(100):
            cursor, page = (self.first, self.second)[step % 2]("SSCAN", "a", cursor, "COUNT", 200)
            self.assertLess(int(cursor), 2**53)
            self.assertLessEqual(len(page), 200)
            seen += map(int, page)
            if cursor == b"0":
                break
            self.first("SREM", "a", *page[50:])
            self.first("SADD", "a", *range(-50 * (step + 1), -50 * step))
        self.assertEqual(cursor, b"0")
        self.assertEqual(sorted(member for member in seen if member >= 0), list(range(3000)))
        self.assertEqual(self.first("SSCAN", "a", 2**60), [b"0", []])

    def test_512_members_keep_their_order_and_take_one_scan_call(self):
        numbers = [b"%d" % number for number in range(256, -256, -1)]
        pairs = [part for number in numbers for part in (number, b"v" * 64)]
        self.first.pipeline([["HSET", "a", *pairs], ["HSET", "a", *pairs[2:4]], ["HDEL", "a", pairs[0]], ["SADD", "b", *numbers]])
        self.second("HSET", "a", *pairs[:2])
        self.assertEqual(self.first("HSCAN", "a", 0, "COUNT", 1), [b"0", pairs[2:] + pairs[:2]])
        self.assertEqual(self.second("SSCAN", "b", 0, "COUNT", 1), [b"0", numbers[::-1]])
        for name in ("SUNION", "SINTER", "SDIFF"):
            self.assertEqual(self.second(name, "b"), numbers[::-1])

    def test_ranks_with_scores(self):
        self.first("ZADD", "a", 1.5, "low", "inf", "high")
        self.assertEqual(self.second("ZRANK", "a", "low", "withscore"), [0, b"1.5"])
        self.assertEqual(self.second("ZREVRANK", "a", "high", "WITHSCORE"), [0, b"inf"])
        self.assertEqual([self.second("ZRANK", key, "none", "WITHSCORE") for key in ("a", "absent")], [None, None])
        self.assertIn("syntax", repr(self.second("ZRANK", "a", "low", "WITHSCORES")))
        self.assertIn("wrong number", repr(self.second("ZREVRANK", "a", "low", "WITHSCORE", "more")))

    def test_members_of_megabytes_differ_in_their_last_byte(self):
        members = [b"x" * 2_000_000 + bytes([last]) for last in range(3)]
        for member in reversed(members):
            self.assertEqual(self.first("ZADD", "a", 1, member), 1)
        self.assertEqual([self.second("ZRANK", "a", member) for member in members], [0, 1, 2])
        self.assertEqual(len(self.second("ZSCAN", "a", 0, "COUNT", 1)[1]), 2)
        self.assertTrue(self.second("ZPOPMAX", "a") == [members[2], b"1"])

    def test_an_oversized_member_fails_only_its_command_and_changes_nothing(self):
        before, refused, after = self.first.pipeline([["SADD", "a", 1], ["SADD", "a", 2, b"x" * 8_000_000], ["SMEMBERS", "a"]])
        self.assertIsInstance(refused, Error)
        self.assertEqual((before, after), (1, [b"1"]))

    def test_operations_on_large_collections(self):
        self.first("ZADD", "a", *(part for number in range(20000) for part in (number, number)))
        self.first("SADD", "b", *range(0, 30000, 3))
        self.assertEqual(self.second("ZINTERCARD", 2, "a", "b", "LIMIT", 5000), 5000)
        self.assertEqual(self.second("ZINTER", 2, "a", "b"), [b"%d" % number for number in range(0, 20000, 3)])
        self.assertEqual(self.second("ZDIFFSTORE", "c", 2, "a", "b"), 13333)
        self.assertEqual(self.first("ZRANGE", "c", 0, "inf", "BYSCORE", "LIMIT", 10000, 2), [b"15001", b"15002"])
        self.assertEqual(self.second("ZREMRANGEBYRANK", "a", 1, -2), 19998)
        self.assertEqual(self.first("ZMSCORE", "a", 0, 1, 19999), [b"0", None, b"19999"])

    def test_ranges_of_names_work_if_the_scores_ascend_with_the_names(self):
        self.first("ZADD", "a", "-inf", "a", 1, "b", 2, "c", "inf", "d")
        self.assertEqual(self.first("ZRANGEBYLEX", "a", "(a", "[c"), [b"b", b"c"])
        self.assertEqual([self.first("ZLEXCOUNT", "a", *bounds) for bounds in ("-+", "--", "++")], [4, 0, 0])

    def test_samples_are_uniform(self):
        self.first("SADD", "a", *range(10))
        for count in (4, -4, -100):
            replies = self.first.pipeline([["SRANDMEMBER", "a", count]] * (10000 // abs(count)))
            draws = collections.Counter(int(member) for reply in replies for member in reply)
            for member in range(10):
                self.assertAlmostEqual(draws[member], 1000, delta=240)  # eight standard deviations

    def test_memory_usage_estimates_the_size(self):
        self.first("HSET", "a", *(part for field in range(100) for part in (field, "v" * 1000)))
        self.assertAlmostEqual(self.second("MEMORY", "USAGE", "a"), 100_000, delta=5000)
        self.assertIsNone(self.second("MEMORY", "USAGE", "b", "SAMPLES", 0))
        self.assertEqual(self.second("MEMORY", "USAGE", "a", "SAMPLES", -1), Error("ERR syntax error"))

    def test_huge_counts_are_bounded(self):
        self.first("SADD", "a", 1)
        self.assertEqual(self.first("SRANDMEMBER", "a", -10_000_001), Error("ERR value is out of range"))
        self.assertEqual(self.first("SPOP", "a", 2**63 - 1), [b"1"])

    def test_a_blocked_pop_waits_for_a_sorted_set_from_another_gateway(self):
        self.first.send("BZMPOP", 0, 2, "a", "b", "MAX", "COUNT", 2)
        with self.gateways[0].client() as observer:
            wait_until(lambda: b"blocked_clients:1\r" in observer("INFO", "clients"), "the client blocks")
        self.second("SET", "a", "another type")
        self.second("ZADD", "b", 1, "x", 2, "y", 3, "z")
        self.assertEqual(self.first.read(), [b"b", [[b"z", b"3"], [b"y", b"2"]]])
        self.assertEqual(self.second("ZRANGE", "b", 0, -1), [b"x"])


if __name__ == "__main__":
    unittest.main()
