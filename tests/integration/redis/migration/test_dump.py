"""DUMP and RESTORE, with a real Redis as the peer."""
import itertools
import struct
import unittest

from cluster import Cluster
from rdb_bytes import compressed_run, fields, listpack, seal
from rdb_samples import LARGE, LATER_MS, SMALL, contents, copy_and_compare, fill
from redis_gateway import BIN_DIR, Error, Gateway, Redis

VALUE = seal(fields(0, b"new"))


def raw_id(ms):
    return struct.pack(">QQ", ms, 0)


def group(pending=(), consumers=()):
    return b"".join([fields(b"g", 2, 0, 2, len(pending)), *(raw_id(ms) + bytes(9) for ms in pending), fields(len(consumers)),
                     *(fields(name) + bytes(8) + fields(len(ids)) + b"".join(map(raw_id, ids)) for name, ids in consumers)])


def stream(*groups, ids=(1, 2), length=2, last=2, added=2):
    node = listpack(2, 0, 1, b"f", 0, *(item for ms in ids for item in (2, ms, 0, b"v", 4)))
    return fields(19, 1, raw_id(0), node, length, last, 0, 1, 0, 0, 0, added, len(groups)) + b"".join(groups)


INVALID = {
    "nothing": b"", "module": fields(7, 1, 0), "unknown type": fields(60, 0), "trailing byte": fields(0, b"a", 0),
    "Valkey's type in Redis's version": fields(22, 1, b"f", b"v") + b"\xff" * 8,
    "huge string": fields(0, 2**64 - 9), "short string": fields(0, 2**28), "huge count": fields(2, 2**62, b"a"),
    "impossible ratio": b"\0\xc3" + fields(2, 2**29) + b"\0a", "short LZF data": b"\0\xc3" + fields(2, 3) + b"\0a",
    "empty set": fields(2, 0), "empty list": fields(18, 1, 2, listpack()), "field without a value": fields(16, listpack(b"f")),
    "duplicate member": fields(2, 201, *(b"%d" % (number % 200) for number in range(201))),
    "duplicate field in two encodings": fields(16, listpack(1, 2, b"1", 3)),
    "binary NaN": fields(5, 1, b"a") + struct.pack("<d", float("nan")), "text NaN": fields(17, listpack(b"a", b"nan")),
    "unsorted intset": fields(11, struct.pack("<IIhh", 2, 2, 5, 4)), "short intset": fields(11, struct.pack("<IIh", 2, 2, 5)),
    "descending IDs": stream(ids=(2, 1)), "ID 0-0": stream(ids=(0, 1)), "wrong length": stream(length=3),
    "wrong count in a node": stream(ids=[1], length=1), "low last ID": stream(last=1), "few added": stream(added=1),
    "duplicate group": stream(group(), group()), "duplicate consumer": stream(group([], [(b"c", [])] * 2)),
    "no owner": stream(group([1])), "two owners": stream(group([1, 2], [(b"c", [1]), (b"d", [1])])),
    "not pending": stream(group([1], [(b"c", [2])])), "pending twice": stream(group([1, 1], [(b"c", [1, 1])])),
}


class DumpTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.redis = cls.enterClassContext(Redis("--sanitize-dump-payload", "yes"))
        cls.gateway = cls.enterClassContext(Gateway(cls.enterClassContext(Cluster(BIN_DIR)), "--memory=128MiB"))

    def setUp(self):
        self.ours, self.theirs = self.both = [self.enterContext(server.client()) for server in (self.gateway, self.redis)]
        self.compare([["FLUSHALL"]])

    def compare(self, commands):
        for command, actual, expected in zip(commands, *(client.pipeline(commands) for client in self.both), strict=True):
            self.assertEqual(actual, expected, command)

    def test_values_survive_both_directions_and_changes(self):
        fill(self.theirs, SMALL + LARGE)
        keys = self.theirs("KEYS", "*")
        copy_and_compare(self.theirs, self.ours, keys)
        self.compare([["HSET", "hash:packed", "last", 1], ["HGETALL", "hash:packed"], ["ZREMRANGEBYSCORE", "large:zset", 2, 2],
                      ["SREM", "large:set", "0" * 100], ["HDEL", "large:hash", "0" * 100], ["XACK", "large:stream", "g", 5]])
        copy_and_compare(self.ours, self.theirs, keys)
        self.compare([["HGETALL", "hash:packed"], ["XREVRANGE", "limits", 20000, "-"], ["XREVRANGE", "stream", "+", "-"]])

    def test_redis_migrates_into_the_gateway(self):
        fill(self.theirs, SMALL)
        expected = {key: contents(self.theirs, key) for key in self.theirs("KEYS", "*")}
        self.assertEqual(self.theirs("MIGRATE", "127.0.0.1", self.gateway.port, "", 3, 60_000, "KEYS", *expected), "OK")
        self.ours("SELECT", 3)
        self.assertEqual({key: contents(self.ours, key) for key in expected}, expected)
        self.assertGreater(self.ours("TTL", "expiring"), 0)

    def test_options_and_the_order_of_errors(self):
        options = ["", "replace", "REPLACE IDLETIME 5", "FREQ 255", "FREQ 256", "IDLETIME -1", "FREQ x", "FREQ 1 IDLETIME 1", "FREQ"]
        payloads = [VALUE, VALUE[:-1] + b"?", seal(fields(0, b"v"), 15), b""]
        cases = itertools.product((["DEL", "k"], ["SET", "k", "old", "PXAT", LATER_MS + 1]), (0, 1, LATER_MS, -1, "x"), payloads, options)
        self.compare([command for before, ttl, payload, words in cases for command in (
            before, ["RESTORE", "k", ttl, payload, "ABSTTL", *words.split()], ["GET", "k"], ["PEXPIRETIME", "k"])])
        self.compare([["RESTORE-ASKING", "asked", 10**7, VALUE], ["PERSIST", "asked"], ["DUMP", "missing"],
                      ["EVAL", "return redis.call('RESTORE', 'copy', 0, redis.call('DUMP', 'asked'))", 0], ["GET", "copy"]])
        self.assertIn("invalid expire time", self.ours("RESTORE", "far", 2**63 - 1, VALUE).text)

    def test_an_invalid_value_changes_nothing(self):
        self.compare([["RESTORE", "valid", 0, seal(stream(group([1, 2], [(b"c", [2]), (b"d", [1])])))]])
        for name, body in INVALID.items():
            replies = self.ours.pipeline([["MULTI"], ["SET", "k", "old"], ["RESTORE", "k", 0, seal(body), "REPLACE"], ["GET", "k"], ["EXEC"]])
            self.assertEqual(replies[-1], ["OK", Error("ERR Bad data format"), b"old"], name)

    def test_streams_with_extreme_counters_stay_usable(self):
        commands = ["XINFO STREAM k FULL", "XINFO GROUPS k", "XINFO CONSUMERS k g", "XPENDING k g", "XPENDING k g IDLE 1 - + 9",
                    "XADD k 9 f v", "XREADGROUP GROUP g c STREAMS k 0", "XREADGROUP GROUP g d STREAMS k >", "XCLAIM k g e 0 1 0",
                    "XAUTOCLAIM k g c 0 0", "XACK k g 0 1", "XGROUP DELCONSUMER k g c", "XTRIM k MAXLEN 0"]
        for number in (2**63 - 1, 2**63, 2**64 - 1):
            time, ids = struct.pack("<Q", number), [raw_id(0), raw_id(1), raw_id(9), b"\xff" * 16]
            extreme = b"".join([fields(b"g", 0, 0, number, len(ids)), *(each + time + fields(number) for each in ids),
                                fields(1, b"c"), time, fields(len(ids)), *ids])
            payload = seal(stream(extreme, added=number))
            for command in commands:
                restored, reply, payload = self.ours.pipeline([["RESTORE", "k", 0, payload, "REPLACE"], command.split(), ["DUMP", "k"]])
                self.assertEqual(restored, "OK", command)
                self.assertNotIsInstance(reply, Error, command)

    def test_decompression_counts_towards_the_budget(self):
        for body in (fields(0) + compressed_run(80 << 20), fields(1, 80) + compressed_run(1 << 20) * 80):
            self.assertRegex(self.ours("RESTORE", "bomb", 0, seal(body)).text, "^OOM")
        self.assertIn("too large", self.ours("RESTORE", "bomb", 0, seal(fields(1, 1) + compressed_run(8 << 20))).text)
        self.assertEqual(self.ours("EXISTS", "bomb"), 0)

    def test_field_ttls_are_kept_and_expired_fields_are_dropped(self):
        def payload(**deadlines):
            return seal(fields(22, len(deadlines)) + b"".join(fields(name.encode(), b"v") + struct.pack("<q", ms)
                                                              for name, ms in deadlines.items()), 80)

        fill(self.ours, [["RESTORE", "h", 0, payload(a=LATER_MS, b=-1, c=5)]])
        fill(self.ours, [["RESTORE", "copy", 0, self.ours("DUMP", "h")], ["RESTORE", "h", 10**7, payload(c=5), "REPLACE"]])
        self.assertEqual(self.ours("HPEXPIRETIME", "copy", "FIELDS", 3, *"abc"), [LATER_MS, -1, -2])
        self.assertEqual(self.ours("EXISTS", "h"), 0)


if __name__ == "__main__":
    unittest.main()
