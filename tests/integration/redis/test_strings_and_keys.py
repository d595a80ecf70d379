"""String, bitmap, key, expiry and SORT commands, compared with a real Redis."""
import itertools
import os
import random
import unittest

from cluster import Cluster, wait_until
from page_rows import MeteredGateway
from redis_gateway import BIN_DIR, Error, Gateway, Redis, free_ports
from server_checks import metric

INLINE_MAX = 64 * 1024
STRING_MAX = 512 * 1024 * 1024
FUTURE = 4_000_000_000
INT_MAX, INT_MIN = 2**63 - 1, -2**63


def setUpModule():
    global cluster, gateway, redis
    cluster = unittest.enterModuleContext(Cluster(BIN_DIR))
    gateway = unittest.enterModuleContext(Gateway(cluster))
    redis = Redis()
    redis.environment = os.environ | {"LC_ALL": "C"}
    unittest.enterModuleContext(redis)


def expand(*parts):
    """All commands that take one alternative from each list. Strings are split into words."""
    choices = itertools.product(*(part if isinstance(part, list) else [part] for part in parts))
    return [" ".join(map(str, choice)).split() for choice in choices]


def script(text):
    return [command.split() for command in text.split(";")]


class Comparison(unittest.TestCase):
    def setUp(self):
        self.client, self.reference = self.enterContext(gateway.client()), self.enterContext(redis.client())
        self.compare(script("FLUSHALL; RPUSH list 3 1 2"))

    def compare(self, commands):
        replies = zip(commands, self.client.pipeline(commands), self.reference.pipeline(commands), strict=True)
        differences = [f"{command!r:.200}: {got!r:.200} != {expected!r:.200}" for command, got, expected in replies if got != expected]
        self.assertFalse(differences[:1], "\n".join(differences[:10]))

    def compare_each(self, before, commands, after):
        self.compare([step for command in commands for step in (*script(before), command, *script(after))])

    def compare_committed(self, commands):
        for command in commands:
            self.compare([command])


class Strings(Comparison):
    def test_set_and_getex_options(self):
        options = ["", "NX", "xx", "GET", "KEEPTTL", "PERSIST", f"EXAT {FUTURE}", f"PXAT {FUTURE}499", "PXAT 1", "EX 0", "PX x", "EX"]
        for before in ("DEL k", f"SET k old EXAT {FUTURE + 9}", f"DEL k; ZADD k 1 a; EXPIREAT k {FUTURE + 9}"):
            self.compare_each(before, expand(["SET k 12345678", "GETEX k"], options, options), "GET k; PEXPIRETIME k")

    def test_simple_commands_on_each_kind_of_key(self):
        commands = script("GETDEL k; GETSET k b; SETNX k b; MSET k 1 k 2; MSET k 1 j; MSETNX j 1 k 2; MSETNX k 1 j; STRLEN k; APPEND k b;"
                          f"SETEX k 0 v; PSETEX k -1 v; SETEX k {INT_MAX} v; SETEX k x v; GETRANGE k x 1; SUBSTR k 0 -2")
        commands += [("SETRANGE", "k", offset, value) for offset in (-1, 0, 9, "x", STRING_MAX, INT_MAX) for value in ("", "z")]
        commands += [("APPEND", "k", ""), ("SET", "k", "")]
        for before in ("DEL k j", f"DEL j; SET k value EXAT {FUTURE}", "DEL k j; SADD k a"):
            self.compare_each(before, commands, "MGET k j; TYPE k; EXPIRETIME k")

    def test_counters(self):
        numbers = [0, -1, 99999999, INT_MAX, INT_MIN, "01", "+1", "1.5", "1e30", "inf", "nan"]
        commands = expand(["INCRBY", "DECRBY", "INCRBYFLOAT"], "k", numbers) + expand(["INCR", "DECR"], "k")
        for before in ("DEL k", "DEL k; SADD k 1", *(f"SET k {number} EXAT {FUTURE}" for number in numbers)):
            self.compare_each(before, commands, "GET k; EXPIRETIME k")

    def test_lcs(self):
        rng = random.Random(1)
        for protocol, size in itertools.product((2, 3), (0, 1, 5, 40, 700)):
            self.client("HELLO", protocol)
            self.reference("HELLO", protocol)
            self.compare([("SET", key, bytes(rng.choices(b"abc", k=size + extra))) for extra, key in enumerate("ab")] + expand(
                "LCS", ["a b", "b a", "a a", "a none", "list a"],
                ["", "LEN", "IDX", "IDX WITHMATCHLEN MINMATCHLEN 2", "IDX MINMATCHLEN -1", "IDX LEN", "MINMATCHLEN", "MINMATCHLEN x"]))
        self.compare(script("SETRANGE a 70000 x; LCS a a; SET b ax; LCS a b IDX"))

    def test_random_changes_around_chunk_boundaries(self):
        rng = random.Random(2)
        for _ in range(150):
            key = rng.choice("ab")
            offset = rng.choice((4, 2000, INLINE_MAX, 66000, 200000)) + rng.randint(-4, 4)
            value = rng.choice((bytes, rng.randbytes, b"\xff".__mul__))(rng.choice((1, 8, 2000, 5000, INLINE_MAX, INLINE_MAX + 1)))
            self.compare([rng.choice([
                ("SET", key, value), ("APPEND", key, value), ("SETRANGE", key, offset, value), ("SETBIT", key, offset * 8, 1),
                ("BITFIELD", key, "INCRBY", "i64", offset * 8 - 3, -7), ("BITOP", rng.choice(("AND", "OR", "XOR")), key, "a", "b"),
                ("BITOP", "NOT", key, "a"), ("COPY", "a", "b", "REPLACE"), ("DEL", key), ("SET", key, value, "KEEPTTL"),
                ("EXPIREAT", key, FUTURE), ("INCR", key)])])
            self.compare(expand(["GET", "STRLEN", "BITCOUNT", "EXPIRETIME"], key) + expand("BITPOS", key, [0, 1], ["", offset])
                         + expand(["GETRANGE", "BITCOUNT"], key, offset, offset + 4500))

    def test_a_string_of_the_maximum_length_is_sparse(self):
        last = STRING_MAX * 8 - 1
        self.assertEqual(self.client("SETBIT", "sparse", last, 1), 0)
        self.assertEqual(self.client.pipeline(script("STRLEN sparse; BITCOUNT sparse; BITPOS sparse 1; GETRANGE sparse -2 -1")),
                         [STRING_MAX, 1, last, b"\0\1"])
        self.assertIsInstance(self.client("APPEND", "sparse", "x"), Error)
        self.assertIsInstance(self.client("BITFIELD", "sparse", "SET", "u8", last, 1), Error)
        self.assertEqual(self.client("BITFIELD", "sparse", "GET", "u8", last), [128])
        self.assertEqual(cluster.ctl("ls", "redis:0:sparse").stdout, "redis:0:sparse\n")

    def test_commands_read_only_the_rows_that_they_need(self):
        self.assertEqual(self.client("SET", "long", b"x" * 2_000_000), "OK")
        port = free_ports(1)[0]
        with Gateway(cluster, f"--metrics=127.0.0.1:{port}") as uncached, uncached.client() as client:
            for commands, rows_max in (("SET a 1; SET a 1 EX 99; SETEX a 99 1; MSET a 1 b 2", 0), ("STRLEN long", 1),
                                       ("GETRANGE long 500000 500100; SETBIT long 9000000 1; SETRANGE long 9 y; APPEND long z", 30)):
                before = metric(port, r"\w*redis_row_read\w*")
                for command in script(commands):
                    self.assertNotIsInstance(client(*command), Error)
                self.assertLessEqual(metric(port, r"\w*redis_row_read\w*") - before, rows_max)


class Bitmaps(Comparison):
    def test_ranges(self):
        indexes = [INT_MIN, -40, -9, -2, -1, 0, 1, 3, 13, INT_MAX]
        commands = ["BITCOUNT k", "BITPOS k 0", "BITPOS k 1"]
        for value in (b"", b"\xff\xff\xff", b"\0\0", b"\x0f\xa5\xf0"):
            self.compare([("SET", "k", value), *expand("GETRANGE k", indexes, indexes), *expand(commands, ["", *indexes]),
                          *expand(commands, indexes, indexes, ["", "BIT"])])

    def test_invalid_arguments(self):
        keys = ["k", "none", "list"]
        self.compare([("SET", "k", "abc"),
                      *expand(["BITCOUNT", "BITPOS"], keys, ["2", "x", "1 x", "1 2 x", "-1 -2 x", "1 0 x x", "0 0 1 BYTE", "0 0 1 BIT x"]),
                      *expand("SETBIT", keys, ["-1 0", f"{2**32} 0", "#1 1", "0 2", "0 x"]), *expand("GETBIT", keys, [-1, 1, 99, 2**32]),
                      *expand(["BITFIELD_RO", "BITFIELD"], keys, ["", "GET u8 #1"],
                              ["", "GET u64 0", "GET I8 0", "GET i0 0", "GET u8 #", "GET u8", "SET u8 0 x", "OVERFLOW x", "SET u8 0 1"])])
        self.compare_each("SET to x EX 99", expand("BITOP", ["AND", "OR", "XOR", "NOT", "x"], "to", ["k", "no", "k no", "k list"]),
                          "GET to; PERSIST to")

    def test_bitfield_overflow(self):
        for kind, start in itertools.product(("u1", "i1", "u8", "i8", "i33", "u63", "i64"), (0, -1, INT_MAX, INT_MIN)):
            commands = expand("BITFIELD k OVERFLOW", ["WRAP", "SAT", "FAIL"], ["SET", "INCRBY"], kind, 3, [0, 1, -1, 128, -129, 2**62, -2**62])
            self.compare_each(f"DEL k; BITFIELD k SET {kind} 3 {start}", commands, "GET k")
        self.compare(script("BITFIELD new OVERFLOW FAIL SET u2 100 9; GET new"))


class Keys(Comparison):
    def test_copying_and_deleting(self):
        commands = expand(["RENAME", "RENAMENX", "COPY", "DEL", "UNLINK", "EXISTS", "TOUCH"], ["a", "c"], ["a", "b", "c"])
        commands += expand("COPY a", ["a", "b"], ["REPLACE", "DB 1", "DB 16", "DB x", "DB"])
        commands += expand("MOVE", ["a", "c"], [0, 1, -1, "x", 2**40]) + expand("OBJECT REFCOUNT", ["a", "c"])
        self.compare_each(f"DEL b c; SET a x EXAT {FUTURE}; SADD b x", commands, "MGET a b c; TYPE b; EXPIRETIME b; EXPIRETIME c")
        self.compare(script("SELECT 1; MGET a b; DEL a; MOVE b 2; SELECT 2; EXPIRETIME b"))

    def test_a_large_collection_is_renamed_and_overwritten(self):
        self.compare_committed([("ZADD", "a", *range(4000)), *script(
            f"EXPIREAT a {FUTURE}; RENAME a b; ZRANGE b 0 -1; ZSCORE b 777; SET b 12345678 KEEPTTL; GET b; EXPIRETIME b")])

    def test_expire_conditions(self):
        commands = expand("EXPIREAT k", [-1, 0, FUTURE - 1, FUTURE, FUTURE + 1], ["", "NX", "XX", "GT", "LT"], ["", "XX", "LT", "x"])
        commands += expand(["EXPIRE", "PEXPIRE", "EXPIREAT"], "k", [0, INT_MAX, INT_MIN, "x"])
        commands += script(f"PERSIST k; PEXPIREAT k {FUTURE}500; PEXPIREAT k {2**62}")
        for before in ("DEL k; TTL k", "SET k v; PTTL k", f"SET k v EXAT {FUTURE}"):
            self.compare_each(before, commands, "EXPIRETIME k; PEXPIRETIME k")

    def test_relative_ttls_count_down_and_expire(self):
        for command in script("SETEX k 9000 v; PSETEX k 9000000 v; GETEX k EX 9000; EXPIRE k 9000; PEXPIRE k 9000000"):
            self.client("PERSIST", "k")
            self.client(*command)
            self.assertIn(self.client("TTL", "k"), range(8000, 9001))
            self.assertIn(self.client("PTTL", "k"), range(8000_000, 9000_001))
        self.assertEqual(self.client.pipeline(script("PEXPIRE list 20; SET k v PX 20")), [1, "OK"])
        wait_until(lambda: self.client("EXISTS", "k", "list") == 0, "the keys have expired")
        self.assertEqual(self.client("KEYS", "*"), [])

    def test_commands_without_an_effect_do_not_disturb_watch(self):
        self.compare_committed(script("SET k a; WATCH k no; SETBIT k 1 1; BITFIELD k SET u8 0 97; PERSIST k; GETEX k PERSIST; SETNX k b;"
                                      "RENAME k k; DEL no; BITOP OR no no; SORT no STORE no; MULTI; PING; EXEC"))

    def test_sort(self):
        self.compare(script("RPUSH list 10; SADD set 1 2 3 10; ZADD zset 1 3 2 10 3 1; RPUSH words b a; MSET w1 5 w2 -1.5 w10 30 wa x;"
                            "HSET h1 f 2; HSET h2 f 1; HSET h3 f 1e1; HSET hb f 1"))
        tail = (["", "ALPHA"], ["", "DESC"], ["", "LIMIT 1 2", "LIMIT -1 -1", "LIMIT 9 1"], ["", "GET # GET w* GET h*->f GET x GET h*->"])
        self.compare(expand("SORT_RO", ["list", "zset", "words"], ["", "BY w*", "BY h*->f", "BY nosort"], *tail))
        self.compare_each("SET to x", expand("SORT set STORE to", ["", "BY w*", "BY nosort"], *tail), "LRANGE to 0 -1")
        self.compare(expand(["SORT", "SORT_RO"], ["list", "none", "w1"], ["", "LIMIT 1", "LIMIT x 1", "BY", "STORE list"]))
        self.compare([("RPUSH", "many", *range(5000)), ("SORT", "many", "ALPHA"), ("SORT", "set", "GET", "x" * 5000 + "*")])
        self.compare_committed([("MSET", *range(3000)), *script("LTRIM many 0 2499; SORT many BY * DESC GET *")])

    def test_sort_without_sorting_reads_only_the_requested_range(self):
        names = [b"%0500d" % i for i in range(2000)]
        self.compare([("RPUSH", "long", *names), ("ZADD", "ranked", *itertools.chain(*enumerate(names)))])
        with MeteredGateway(cluster, "--sweep-interval=24h") as cold, cold.client() as client:
            for command in expand("SORT", ["long", "ranked"], "BY nosort", ["", "DESC"], "LIMIT", ["700 3", "1998 5", "2000 1"]):
                before = cold.metric("row_read_total")
                self.assertEqual(client(*command), self.reference(*command))
                self.assertLess(cold.metric("row_read_total") - before, 10, command)

    def test_glob_patterns(self):
        rng = random.Random(3)
        self.compare([("SET", bytes(key), 1) for size in range(3) for key in itertools.product(b"abc]-^\\\0\xff", repeat=size)])
        patterns = [b"", b"*", b"**", b"a" * 5000, b"[c-a]*", b"[^a-b]", b"[a-\xff]"]
        for pattern in patterns + [bytes(rng.choices(b"ac**?[[]-^\\\0", k=rng.randint(1, 6))) for _ in range(300)]:
            self.assertCountEqual(self.client("KEYS", pattern), self.reference("KEYS", pattern), pattern)
        self.compare(expand("SCAN", ["x", 2**64, "0 COUNT 0", "0 COUNT x", "0 MATCH", "0 x y"]) + script("FLUSHDB x; FLUSHALL SYNC SYNC"))


if __name__ == "__main__":
    unittest.main()
