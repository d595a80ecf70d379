"""Slow commands, other users and unavailable groups do not affect a client's own commands."""
import hashlib
import json
import signal
import socket
import unittest
from pathlib import Path

import test_security as secured
from cluster import Cluster, wait_until
from machine_faults import MachineFaults
from processes import freeze
from redis_gateway import BIN_DIR, Gateway, encode
from server_checks import client_list
from two_groups import TwoGroups

FOREVER = "while true do end"
SLOW_SCAN = ("SSCAN", "shop:set", 0, "MATCH", "*" + "a" * 500_000 + "b")


class Users(secured.SecurityTest):
    @classmethod
    def setUpClass(cls):
        secured.setUpModule()
        secured.cluster.ctl("role add news")
        secured.cluster.ctl("role grant-permission news readwrite redis:{channels}:news")
        secured.tokens["editor"] = secured.add_user("editor", "news")

    def start(self, script_timeout="1h"):
        self.server = self.enterContext(secured.gateway_as("root", f"--script-timeout={script_timeout}"))
        return self.login("ann"), self.login("viewer")

    def login(self, user):
        return self.connect(secured.tokens[user], self.server)

    def test_time_limit_stops_a_command_in_a_script(self):
        ann, _ = self.start("100ms")
        ann("SADD", "shop:set", "a" * 1_000_000)
        self.assert_error(ann("EVAL", "return redis.call(unpack(ARGV))", 0, *SLOW_SCAN), "time limit")

    def test_closing_cancels_reads_but_not_writes(self):
        ann, _ = self.start()
        ann("SADD", "shop:set", "a" * 1_000_000)
        ann.socket.sendall(encode(*SLOW_SCAN) + encode("INCR", "shop:after"))
        ann.socket.shutdown(socket.SHUT_WR)
        self.assert_error(ann.read(), "canceled")
        self.assertEqual(ann.read(), 1)

    def test_endless_scripts_hold_neither_keys_nor_states(self):
        ann, viewer = self.start()
        for number, client in enumerate([self.login("viewer") for _ in range(140)]):
            client.send("EVAL", FOREVER, 1, f"shop:{number}")
        wait_until(lambda: sum(each["cmd"] == "eval" for each in client_list(viewer)) == 140, "the scripts run")
        self.assertEqual(ann("EVAL", "return redis.call('incr', KEYS[1])", 1, "shop:0"), 1)
        self.assert_error(ann("SCRIPT", "KILL"), "^NOTBUSY")

    def test_library_calls_on_large_inputs(self):
        ann, _ = self.start()
        script = """local s = cjson.decode(cjson.encode({ARGV[1]}))[1] collectgarbage()
            return {(s:find('b', 1, true)), (pcall(cjson.decode, s)), table.maxn({[7]=1})}"""
        self.assertEqual(ann("EVAL", script, 0, "a" * 999_999 + "b"), [1_000_000, None, 7])

    def test_large_scripts_leave_the_event_loop(self):
        def ticks(path):
            return sum(map(int, Path(path).read_text().split()[13:15]))

        ann, _ = self.start()
        pid = self.server.process.pid
        script = """local s = 'x' for i = 1, 25 do s = s .. s end
            for i = 1, 30 do redis.call('incrby', KEYS[1], #(s .. i) - #s) end return {redis.call('get', KEYS[1]), s:sub(1, 2e5)}"""
        self.assertEqual(ann("EVAL", script, 1, "shop:digits"), [b"51", b"x" * 200_000])
        self.assertLess(ticks(f"/proc/{pid}/task/{pid}/stat"), ticks(f"/proc/{pid}/stat") / 2)

    def test_time_limit_stops_detached_scripts(self):
        ann, _ = self.start("200ms")
        for step in ("", "redis.call('ping') local t = s .. i", "cjson.encode(s)", "coroutine.wrap(function() return s .. i end)()"):
            self.assert_error(ann("EVAL", f"local s = ARGV[1] for i = 1, 1e12 do {step} end", 0, "x" * 2_000_000), "time limit")

    def test_cached_scripts_are_private(self):
        ann, viewer = self.start()
        sha = ann("SCRIPT", "LOAD", "return 'secret'")
        self.assert_error(viewer("EVALSHA", sha, 0), "^NOSCRIPT")
        self.assertEqual(viewer.pipeline([("SCRIPT", "EXISTS", sha), ("SCRIPT", "FLUSH")]), [[0], "OK"])
        self.assertEqual(self.login("ann")("EVALSHA", sha, 0), b"secret")
        self.assertEqual(ann.pipeline([("SCRIPT", "FLUSH"), ("SCRIPT", "EXISTS", sha)]), ["OK", [0]])

    def test_stored_scripts_are_private(self):
        secured.cluster.ctl("role add scripts")
        secured.cluster.ctl("role grant-permission scripts readwrite redis:script:")
        author, other = (secured.add_user(name, "scripts") for name in ("author", "other"))
        sha, unowned = self.connect(author)("SCRIPT", "LOAD", "return(1)").decode(), hashlib.sha1(b"return(2)").hexdigest()
        secured.cluster.ctl_as_gateway(f"put redis:script:{unowned} return(2)")
        self.assertEqual(self.connect(other)("EVALSHA", unowned, 0), 2)  # as version 0.3 stores it
        for token in (other, secured.tokens["ann"]):
            self.assert_error(self.connect(token)("EVALSHA", sha, 0), "^NOSCRIPT No matching script")
        commands = [("SCRIPT", "EXISTS", sha, unowned), ("SCRIPT", "FLUSH"), ("SCRIPT", "EXISTS", sha, unowned)]
        self.assertEqual(self.connect(other).pipeline(commands), [[0, 1], "OK", [0, 0]])
        self.assertEqual(secured.cluster.ctl(f"get redis:script:user:b1d22be93637be59:{sha}"), "return(1)")  # a stored format
        self.start()
        rotated = secured.cluster.ctl("user token author")
        secured.cluster.await_rules()
        self.assertEqual(self.connect(rotated, self.server).pipeline([("EVALSHA", sha, 0), *commands]), [1, [1, 0], "OK", [0, 0]])

    def test_scripts_without_keys_are_rate_limited(self):
        token = secured.add_user("limited")
        secured.cluster.ctl("quota set --user=limited --ops=1/s")
        server = self.enterContext(secured.gateway_as("root", "--timeout=2s"))
        clients = [self.connect(token, server) for _ in range(8)]

        def is_refused():
            for number, client in enumerate(clients):
                client.send("EVAL", "return 1", 1, f"shop:unused{number}")
            return "operations per second" in str([client.read() for client in clients])

        wait_until(is_refused, "the limit applies")

    def test_cursors_without_rows_are_evicted_fairly(self):
        self.server = self.enterContext(secured.gateway_as("root", "--memory=64MiB"))
        ann, viewer = self.login("ann"), self.login("viewer")
        keys = [f"shop:scan:{i:03000}" for i in range(150)]
        ann.pipeline([("SET", key, 1) for key in keys])
        self.addCleanup(ann, "DEL", *keys)

        def scan(client, cursor=0):
            return client("SCAN", cursor, "MATCH", "shop:scan:?")

        paused = scan(ann)[0]
        cursors = [scan(viewer)[0] for _ in range(600)]
        self.assert_error(scan(viewer, cursors[0]), "cursor")
        self.assertIsInstance(scan(viewer, cursors[-1]), list)
        self.assertIsInstance(scan(ann, paused), list)

    def test_channels_need_permission(self):
        ann, viewer = self.start()
        editor, long_name = self.login("editor"), "news" + "a" * 1000
        viewer.pipeline([("SUBSCRIBE", "news"), ("PSUBSCRIBE", "*" + "a" * 1000)])
        self.assertEqual([each("PUBSUB", "NUMSUB", "news")[1] for each in (ann, editor)], [0, 1])
        self.assertEqual([each("PUBSUB", "CHANNELS") for each in (ann, self.login("viewer"))], [[], [b"news"]])
        self.assert_error(ann("PUBLISH", long_name, "refused"), "^NOPERM")
        self.assertEqual(editor("PUBLISH", long_name, "sent"), 1)
        self.assertEqual(viewer.read()[-1], b"sent")

    def test_costly_patterns_are_counted_or_refused(self):
        _, viewer = self.start()
        patterns = ["*" + "a" * size + "b" for size in range(1000, 1020)]
        accepted = sum(isinstance(viewer("PSUBSCRIBE", pattern), list) for pattern in patterns)
        self.assertEqual(self.login("editor")("PUBLISH", "news" + "a" * 3900 + "b", ""), accepted)
        self.assertEqual(accepted, 14)
        other = self.login("viewer")
        self.assert_error(other("PSUBSCRIBE", "short*", patterns[-1]), "too long to match")
        self.assertEqual(other("PSUBSCRIBE", patterns[0])[2], 1)
        viewer.close()
        wait_until(lambda: isinstance(other("PSUBSCRIBE", patterns[-1]), list), "the cost is refunded")

    def test_a_large_commit_is_never_reordered(self):
        _, viewer = self.start()
        small = self.enterContext(secured.gateway_as("root", "--memory=64MiB"))
        dropped, single = (self.connect(secured.tokens["viewer"], small) for _ in range(2))
        for client in (viewer, dropped):
            client("PSUBSCRIBE", "news*")
        single("SUBSCRIBE", "news100")
        script = "for i = 499, 100, -1 do redis.call('publish', 'news' .. i, ARGV[1]) end"
        self.login("editor").send("EVAL", script, 0, bytes(100_000))
        for number in range(499, 99, -1):
            self.assertEqual(viewer.read()[2], b"news%d" % number)
        self.assertRaises(ConnectionError, dropped.read)
        self.assertEqual(single.read()[1], b"news100")

    def test_channels_are_listed_once_while_others_are_removed(self):
        _, viewer = self.start()
        leaving, staying = self.login("viewer"), self.login("viewer")
        names = [b"a" * 3000 + b"%02d" % number for number in range(40)]
        leaving("SUBSCRIBE", "first")
        staying("SUBSCRIBE", *names)
        viewer("PUBSUB", "NUMPAT")  # loads the directory
        observer = self.login("viewer")
        viewer.send("PUBSUB", "CHANNELS", "*" + "a" * 1500 + "??")
        wait_until(lambda: any(each["cmd"] == "pubsub|channels" for each in client_list(observer)), "the listing starts")
        observer("GET", "shop:none")  # takes as long as the listing's permission check
        leaving("UNSUBSCRIBE")
        self.assertEqual(sorted(map(names.index, viewer.read())), list(range(40)))


class Outage(secured.SecurityTest):
    def test_commands_fail_only_for_their_own_keys(self):
        cluster = self.enterContext(TwoGroups(BIN_DIR))
        for number in (1, 2):  # the tag 'session' is in shard 1, and 'cart' in shard 2
            if int(json.loads(cluster.must("query", "--json"))["owners"][number]) != number:
                cluster.migrate(number)
        server = self.enterContext(Gateway(cluster, "--timeout=3s"))
        healthy, writer, spanning, mixed = (self.connect(server=server) for _ in range(4))
        wait_until(lambda: healthy("MGET", "{session}n", "{cart}n") == [None, None], "both groups serve")
        for number in (1, 2, 3):
            cluster.server(2, number).kill()
        freeze(server.process)  # so that all requests arrive together
        writer.socket.sendall(encode("SET", "{cart}a", 1) * 2)
        spanning.send("DEL", "{session}a", "{cart}b")
        healthy.socket.sendall(encode("SET", "{session}a", 1) * 2)
        mixed.socket.sendall(encode("GET", "{cart}n") + encode("INCR", "{session}n"))
        server.process.send_signal(signal.SIGCONT)
        self.assertEqual([healthy.read(), healthy.read()], ["OK", "OK"])
        self.assert_error(spanning.read(), "^TRYAGAIN")
        self.assert_error(mixed.read(), "^TRYAGAIN")
        self.assertEqual(mixed.read(), 1)
        for database in range(8):  # the failed group has some of their settings
            replies = healthy.pipeline([("SELECT", database), ("CONFIG", "GET", "notify*"), ("SET", "{session}b", 1)])
            self.assertEqual(replies, ["OK", [b"notify-keyspace-events", b""], "OK"])


class SlowDisks(unittest.TestCase):
    def test_scan_replies_once_other_gateways_know_its_cursor(self):
        cluster = Cluster(BIN_DIR, replica_flags=["--election-timeout=2s"])
        faults = MachineFaults(Path(BIN_DIR).resolve().parent, Path(cluster.work) / "faults")
        cluster.environment |= faults.environment
        self.enterContext(cluster)
        first, second = (self.enterContext(self.enterContext(Gateway(cluster)).client()) for _ in range(2))
        first.pipeline([("SET", f"key{number}", 1) for number in range(300)])
        faults.set(sync_delay_ms=900)
        cursor, keys = first("SCAN", 0)
        self.assertEqual(len(keys + second("SCAN", cursor)[1]), 300)


if __name__ == "__main__":
    unittest.main()
