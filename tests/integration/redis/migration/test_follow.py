"""`shardkv-redis import` as a replica, and from RDB files."""
import random
import signal
import time
import unittest
from pathlib import Path

from cluster import wait_until
from dataset import EXPIRY_MS, run_all, write_all_types
from following import (
    LIBRARY,
    Follower,
    FollowTest,
    address,
    random_writes,
    rewriting,
    writing,
)
from processes import freeze
from rdb_bytes import compressed_run, fields
from redis_gateway import Gateway, encode

STRING_HEAD = b"\x01\x011"


class Following(FollowTest):
    def test_each_write_arrives_once_despite_interruptions(self):
        self.start_source("--repl-backlog-size", "64mb")
        write_all_types(self.source, b"old", 300, EXPIRY_MS)
        with writing(self.redis):
            self.follow().kill()
            follower = self.follow()
            self.source("CLIENT", "KILL", "TYPE", "replica")
            self.sync()
            self.assertEqual(*self.target("MGET", "debit", "credit"))
            self.gateway.kill()
            self.gateway.start()
            run_all(self.source, [("FUNCTION", "LOAD", LIBRARY.format("f")), ("SWAPDB", 3, 4)])
        self.assertNotIn("snapshot", follower.cut_over())
        self.assert_copied()
        self.assertEqual(self.source("XINFO", "GROUPS", "events")[0][-4:], self.enterContext(self.gateway.client())("XINFO", "GROUPS", "events")[0][-4:])
        self.run_import(0, "--passes=0")

    def test_a_lost_backlog_needs_a_snapshot_that_deletes_vanished_keys(self):
        self.start_source("--repl-diskless-sync", "no")
        self.source("MSET", "kept", 1, "gone", 1)
        self.follow().kill()
        run_all(self.source, [("DEL", "gone"), *[("SET", "filler", "x" * 10_000)] * 1000])
        follower = self.follow()
        run_all(self.source, [("SELECT", 2), ("SET", "a", 1), ("FLUSHDB",), ("SET", "b", 1)])
        self.assertIn("snapshot", follower.cut_over())
        self.assert_copied()

    def test_a_key_survives_if_the_source_extends_its_ttl_during_the_lag(self):
        self.start_source()
        follower = self.follow()
        self.source("SET", "session", 1, "EX", 3)
        self.sync()
        follower.kill()
        extended = self.source.pipeline([("INCR", "session"), ("EXPIRE", "session", 9000)])[0]
        wait_until(lambda: self.target.pipeline([("GET", "session"), ("KEYS", "*"), ("DBSIZE",)]) == [None, [], 0], "the deadline")
        self.assertNotIn("snapshot", self.follow().cut_over())
        self.assertEqual(int(self.target("GET", "session")), extended)
        wait_until(lambda: "redis.import_released" in self.gateway.log(), "the release")
        self.assert_copied()

    def test_a_second_importer_fences_the_first(self):
        self.start_source()
        self.source("INCR", "count")
        zombie = self.follow()
        freeze(zombie.process)
        self.source("INCR", "count")
        self.follow().cut_over()
        zombie.process.send_signal(signal.SIGCONT)
        self.assertIn("another import", zombie.cut_over(1))
        self.assertEqual(self.target("INCR", "count"), 3)
        self.assertIn("nothing was copied", self.run_import(1, "--follow"))

    def test_a_command_that_fails_in_the_target_is_replaced_by_a_copy_of_its_key(self):
        self.start_source()
        follower = self.follow()
        self.put_row("0:list", STRING_HEAD)
        self.source.pipeline([("MULTI",), ("INCR", "a"), ("RPUSH", "list", 1, 2, 3), ("INCR", "a"), ("EXEC",), ("LMOVE", "list", "b", "LEFT", "LEFT"),
                              ("COPY", "b", "c", "DB", 2), ("EXPIRE", "list", 9000)])
        for count in (6, 20):  # with many equally distant members, the gateway cannot know which ones Redis has chosen
            self.source("GEOADD", "places", *(word for i in range(count) for word in (i % 2, 0, i)))
            self.source("GEOSEARCHSTORE", f"of{count}", "places", "FROMLONLAT", 1, 0, "BYRADIUS", 900, "km", "COUNT", 2)
        self.assertEqual(follower.cut_over().count("snapshot"), 1)
        self.assert_copied()

    def test_a_huge_command_needs_no_snapshot_although_its_key_keeps_changing(self):
        self.start_source()
        follower = self.follow()
        self.source("SET", "text0", b"x" * (129 << 20))
        for number in range(200):
            self.source("APPEND", "text0", number)
            time.sleep(0.01)
        self.source.pipeline([("RENAME", "text0", "text1"), ("RENAME", "text1", "text0")])
        self.sync()
        self.assertEqual(follower.cut_over().count("snapshot"), 1)
        self.assertEqual(*(client.pipeline([("STRLEN", "text0"), ("GETRANGE", "text0", -300, -1), ("DBSIZE",)]) for client in (self.source, self.target)))

    def test_a_key_that_cannot_be_copied_is_named_and_remembered(self):
        self.start_source()
        follower = self.follow()
        self.source.pipeline([("MULTI",), ("INCR", "a"), ("RPUSH", "list", b"x" * 9_000_000), ("INCR", "a"), ("EXEC",)])
        self.sync()
        follower.await_text('"list": not copied').kill()
        self.assertIn("an earlier run", self.follow().cut_over(1))
        self.assertEqual(self.target("GET", "a"), b"2")

    def test_a_foreign_key_fails_the_cut_over(self):
        """The source is too large for a second scan, so only the counts show the key."""
        self.start_source()
        self.source("MSET", *(word for number in range(10_001) for word in (number, 1)))
        follower = self.follow().await_text("lag:")
        self.put_row("0:foreign", STRING_HEAD)
        self.assertIn("but 10002 in the target", follower.cut_over(1))

    def test_without_an_exact_count_the_cut_over_relies_on_the_comparison(self):
        self.start_source()
        self.source("SET", "a", 1)
        line = b"db0:keys=1,expires=0,avg_ttl=0"
        for caveat in (b"db0:keys=12\r\n# Approximate db0", b"# Incomplete"):
            self.target("IMPORT", "RESET")
            with rewriting(self.gateway, line, caveat.ljust(len(line))) as to, Follower(f"--from={address(self.redis)}", f"--to={to}") as follower:
                follower.await_text("following").cut_over()
        self.target("IMPORT", "RESET")
        with rewriting(self.gateway, b"db0:keys=2,e", b"# Incomplete") as to, Follower(f"--from={address(self.redis)}", f"--to={to}") as follower:
            follower.await_text("following")
            self.put_row("0:foreign", STRING_HEAD)
            self.assertIn('"foreign": exists only in the target', follower.cut_over(1))
        self.run_import(0, "--scan", "--replace")
        self.assertEqual(self.target("DEL", "a", "foreign"), 1)

    def test_an_empty_collection_in_the_source_is_no_difference(self):
        """Only bugs of Redis create one, so a proxy pretends it."""
        self.start_source("--rdbchecksum", "no")
        run_all(self.source, [("SADD", "empty", "x"), ("SET", "a", 1)])

        def load():
            with rewriting(self.redis, fields(b"empty", 1, b"x"), fields(b"empty", 0)) as source:
                self.enterContext(Follower(f"--from={source}", f"--to={address(self.gateway)}", "--replace")).await_text("following").kill()

        load()
        self.assertIn('"empty": is missing from the target', self.follow().cut_over(1))  # without a proxy, it is not empty
        load()
        with rewriting(self.redis, encode("SCARD", "empty"), encode("SCARD", "none")) as source:
            with Follower(f"--from={source}", f"--to={address(self.gateway)}") as follower:
                follower.await_text("following").cut_over()
            self.run_import(0, "--passes=0", source=f"--from={source}")


class Protection(FollowTest):
    def test_clients_write_only_after_the_cut_over_and_a_rerun_keeps_their_data(self):
        self.start_source()
        self.source("SET", "a", 1)
        other = self.enterContext(self.enterContext(Gateway(self.cluster, f"--key-prefix={self.prefix}")).client())
        other("CONFIG", "SET", "notify-keyspace-events", "Eg")
        self.follow("--replace").kill()
        wait_until(lambda: other("DEL", "none") != 0, "the other gateway reads the mark")
        for command in ("SET a 2", "FLUSHALL", "EVAL redis.call('incr','a') 0", "CONFIG SET notify-keyspace-events KA"):
            self.assertRegex(other(*command.split()).text, "^READONLY")
        self.assertIn("READONLY", other.pipeline([("MULTI",), ("INCR", "a"), ("EXEC",)])[2].text)
        self.assertEqual(other.pipeline([("GET", "a"), ("DEL", "a"), ("GET", "a")])[::2], [b"1", b"1"])
        self.follow().cut_over()
        self.assertEqual([other("INCR", "a"), other("CONFIG", "GET", "notify-keyspace-events")[1]], [2, b"gE"])
        self.assertIn("already been cut over", self.run_import(1, "--follow", "--replace"))
        self.assertEqual([other("INCR", "a"), other("IMPORT", "RESET")], [3, "OK"])
        self.follow("--replace").kill()
        self.run_import(0, "--replace")
        self.assertEqual(other("INCR", "a"), 2)

    def test_a_source_that_restarts_empty_deletes_nothing(self):
        self.start_source()
        self.source("SET", "a", 1)
        follower = self.follow("--replace")
        self.redis.kill()
        self.redis.start()
        self.assertIn("has restarted", follower.cut_over(1))
        self.assertIn("has restarted", self.run_import(1, "--follow"))
        self.assertEqual([self.target("INCR", "a"), self.target("IMPORT", "STOP")], [2, "OK"])
        self.assertIn("already been cut over", self.run_import(1, "--follow", "--replace"))

    def test_the_sweeper_finishes_the_release_of_a_gateway_that_has_exited(self):
        self.start_source()
        follower = self.follow()
        self.source("SET", "session", 1, "EX", 3)
        self.sync()
        follower.kill()
        self.gateway.kill()
        self.put_row("0:\0\2notify-keyspace-events", b"~")  # as the cut-over does
        with Gateway(self.cluster, f"--key-prefix={self.prefix}", "--sweep-interval=200ms"):
            wait_until(lambda: self.cluster.ctl("ttl", f"{self.prefix}0:session").returncode == 4, "the row expires")


class SingleRuns(FollowTest):
    def test_a_full_quota_stops_only_an_import_that_adds_data(self):
        self.start_source()
        value = random.randbytes(5000)
        self.source("SET", "a", value)
        self.target("MSET", "a", value, "own", 1)
        self.cluster.ctl("quota", "set", f"--prefix={self.prefix}", "--bytes=1KiB").check_returncode()
        wait_until(lambda: "quota" in str(self.target("APPEND", "own", 1)), "the quota is full")
        self.run_import(0, "--replicate", "--replace")
        self.source("SET", "b", value)
        self.assertIn("quota", self.run_import(1, "--replicate"))
        self.assertEqual(self.target("MGET", "a", "b", "own"), [value, None, None])

    def test_a_second_run_resumes_unless_the_target_was_written(self):
        self.start_source()
        self.source("SET", "a", 1, "EX", 9000)
        self.run_import(0, "--replicate")
        self.source("INCR", "a")
        self.assertIn("nothing was copied", self.run_import(1, "--replicate"))
        self.assertIn("resuming", self.run_import(0, "--replicate", "--replace"))
        self.assertEqual(self.target("INCR", "a"), 3)
        self.assertIn("snapshot", self.run_import(0, "--replicate", "--replace"))
        self.assert_copied()

    def test_the_holds_end_although_the_gateway_has_exited(self):
        self.start_source()
        self.source("SET", "session", 1, "EX", 9000)
        self.run_import(0, "--replicate")
        self.gateway.kill()
        with Gateway(self.cluster, f"--key-prefix={self.prefix}", "--sweep-interval=200ms") as other, other.client() as client:
            wait_until(lambda: client("INCR", "own") and "redis.import_released" in other.log(), "the release")

    def test_replicated_data_is_compared(self):
        self.start_source("--rdbchecksum", "no")
        self.source("SET", "same", 1)
        for key, encoding in ((b"loaded", fields), (b"replayed", lambda *words: encode("SET", *words))):
            self.source("SET", key, "right")
            with rewriting(self.redis, encoding(key, b"right"), encoding(key, b"wrong")) as source:
                self.assertIn("the values differ", self.run_import(0, "--replicate", "--replace", source=f"--from={source}"))
            self.assert_copied()
            self.run_import(0, "--replicate")
        self.source.pipeline([("INCR", "count")] * 2)
        self.assertIn("keys verified: 1;", self.run_import(0, "--replicate", "--replace"))
        self.source("MOVE", "count", 1)
        self.assertIn("keys verified: 1;", self.run_import(0, "--replicate", "--replace"))
        self.source("SWAPDB", 1, 2)
        self.assertIn("keys verified: 4\n", self.run_import(0, "--replicate", "--replace"))

    def test_a_string_above_the_limit_affects_only_its_key(self):
        self.start_source()
        path, size = Path(self.redis.work, "huge.rdb"), 513 << 20
        huge = compressed_run(size)
        with path.open("wb") as file:
            file.write(b"REDIS0009" + fields(0, b"packed") + huge + fields(2, b"set", 3, b"") + huge + fields(b"last"))
            file.write(fields(15, b"stream", 1, bytes(16)) + huge + fields(1, 1, 1, 0) + fields(0, b"plain", size))
            file.seek(size, 1)
            file.write(fields(0, b"fine", b"1") + b"\xff" + bytes(8))
        self.target("SET", "plain", "old")
        output = self.run_import(1, "--replace", source=f"--from-rdb={path}")
        for key in ("packed", "set", "stream", "plain"):
            self.assertIn(f'"{key}": not copied: a string exceeds', output)
        self.assertEqual(self.target("KEYS", "*"), [b"fine"])

    def test_everything_that_is_left_out_is_named(self):
        self.start_source("--databases", "17")
        run_all(self.source, [("MSET", "fine", 1, "k" * 5000, 1), ("RPUSH", "huge", 1, b"x" * 9_000_000), ("SELECT", 16), ("SET", "far", 1)])
        self.assertIn("completely: 3 ", self.run_import(1, "--replicate"))
        self.assertEqual(self.target("KEYS", "*"), [b"fine"])

    def test_a_source_without_psync_is_scanned(self):
        for hidden in ("SYNC", "DUMP"):
            self.start_source("--rename-command", "PSYNC", "", "--rename-command", hidden, "")
            self.source.pipeline([*random_writes(random.Random(hidden), 300), ("FUNCTION", "LOAD", LIBRARY.format(hidden))])
            self.assertIn("keys verified", self.run_import(0, "--replicate", "--replace"))
            self.assert_copied()
        self.target("XGROUP", "CREATE", "events", "own", 0)
        self.assertIn('"events": the values differ', self.run_import(1, "--passes=0"))
        self.assertIn("refuses to replicate", self.run_import(1, "--follow", "--replace"))

    def test_empty_collections_in_a_file_are_skipped(self):
        self.start_source()
        file = Path(self.redis.work, "empty.rdb")
        file.write_bytes(b"REDIS0009" + fields(5, b"zset", 0, 14, b"list", 0, 0, b"string", b"") + b"\xff" + bytes(8))
        self.target("SET", "zset", "old")
        self.run_import(0, "--replace", source=f"--from-rdb={file}")
        self.assertEqual(self.target("KEYS", "*"), [b"string"])

    def test_a_file_is_validated_before_it_replaces_anything(self):
        self.start_source()
        self.source.pipeline([*random_writes(random.Random(2), 300), ("FUNCTION", "LOAD", LIBRARY.format("f")), ("SAVE",)])
        whole, cut = Path(self.redis.work, "dump.rdb"), Path(self.redis.work, "cut.rdb")
        cut.write_bytes(whole.read_bytes()[:-3])
        self.target("SET", "own", 1)
        self.run_import(1, source=f"--from-rdb={whole}")
        self.run_import(1, "--replace", source=f"--from-rdb={whole},{cut}")
        self.run_import(2, "--follow", source=f"--from-rdb={whole}")
        self.assertEqual(self.target("KEYS", "*"), [b"own"])
        self.run_import(0, "--replace", source=f"--from-rdb={whole}")
        self.assert_copied()


if __name__ == "__main__":
    unittest.main()
