"""The gateway stays within --memory, and only its heaviest user is refused."""
import contextlib
import re
import resource
import select
import signal
import unittest
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from cluster import wait_until
from processes import freeze
from redis_gateway import Error, Gateway, encode, free_ports
from secured_cluster import SecuredCluster
from server_checks import info, metric

MIB = 1 << 20
BUDGET = 128 * MIB


def setUpModule():
    global cluster, tokens
    cluster = unittest.enterModuleContext(SecuredCluster())
    for command in ("user add root --role=admin", "auth enable", "role add all", "role grant-permission all readwrite redis:",
                    "role add few", "role grant-permission few read redis:{channels}:a",
                    "user add heavy --role=all", "user add light --role=all", "user add narrow --role=few"):
        cluster.ctl(command)
    tokens = {user: cluster.ctl(f"user token {user}") for user in ("heavy", "light", "narrow")}
    cluster.await_rules()


class MemoryBudget(unittest.TestCase):
    def setUp(self):
        self.port = free_ports(1)[0]
        self.gateway = self.enterContext(Gateway(cluster, f"--memory={BUDGET}",
                                                 f"--metrics=127.0.0.1:{self.port}"))
        self.proc = Path(f"/proc/{self.gateway.process.pid}")
        self.is_sanitized = re.search("lib[at]san", (self.proc / "maps").read_text())
        self.clients = self.enterContext(contextlib.ExitStack())
        self.heavy, self.light = self.connect(), self.connect("light")

    def tearDown(self):
        self.assertEqual(self.light("SET", "light", 1), "OK")
        self.clients.close()
        wait_until(lambda: self.charged() < MIB, "the charges are released")
        if not self.is_sanitized:
            self.assertLess(self.status("VmHWM"), BUDGET * 1.25)

    def connect(self, user="heavy"):
        client = self.clients.enter_context(self.gateway.client())
        self.assertEqual(client("AUTH", tokens[user]), "OK")
        return client

    def connect_to_other_gateway(self):
        gateway = self.clients.enter_context(Gateway(cluster))
        client = self.clients.enter_context(gateway.client())
        self.assertEqual(client("AUTH", tokens["heavy"]), "OK")
        return client

    def status(self, name, proc=None):
        return int(re.search(rf"{name}:\s*(\d+)", ((proc or self.proc) / "status").read_text())[1]) * 1024

    def charged(self):
        """Without the logins, which outlast their connections."""
        return metric(self.port, "shardkv_redis_charged_memory_bytes") - metric(self.port, "shardkv_redis_logins") * MIB // 2

    def assert_refused(self, reply):
        self.assertIs(type(reply), Error)
        self.assertRegex(reply.text, "^OOM")

    def test_large_results_are_refused(self):
        self.gateway.await_log(f"memory.budget bytes={BUDGET}")
        self.heavy.pipeline([("SET", "string", "x" * MIB), ("SADD", "set", "x" * 10000), ("HSET", "hash", "x" * 10000, 1),
                             ("SETRANGE", "sparse", 400 * MIB, "x")])
        for command in (("MGET", *["string"] * 300), ("SRANDMEMBER", "set", -30000), ("HRANDFIELD", "hash", -30000), ("GET", "sparse"),
                        ("SORT", "set", "ALPHA", *["GET", "#"] * 30000), ("BLPOP", *range(30000), 0)):
            with self.subTest(command[0]):
                self.assert_refused(self.heavy(*command))
        self.assertTrue(self.heavy("MGET", *["string"] * 40) == [b"x" * MIB] * 40)

    def test_logins_are_charged(self):
        wait_until(lambda: self.charged() > 0, "the logins are charged")

    def test_a_write_can_take_a_third_of_the_clients_memory(self):
        value = bytes(range(251)) * (21 * MIB // 251)
        self.assertEqual(self.heavy("SET", "third", value), "OK")
        self.assertTrue(self.heavy.pipeline([("PING",), ("GET", "third"), ("DEL", "third")]) == ["PONG", value, 1])

    def test_cursors_are_charged_and_work_on_every_gateway(self):
        self.heavy.pipeline([("SET", f"scan:{i:03000}", 1) for i in range(150)])
        paused = self.heavy("SCAN", 0, "MATCH", "scan:*")[0]
        self.assertEqual(self.heavy("SCAN", 0, "MATCH", "scan:*")[0], paused)
        cursors = [self.heavy("SCAN", 0, "MATCH", "scan:*", "COUNT", count)[0] for count in range(200, 1400, 12)]
        wait_until(lambda: self.charged() > 250_000, "the cursors are charged")
        other = self.connect_to_other_gateway()
        for cursor in (paused, *cursors):
            self.assertIsInstance(other("SCAN", cursor, "MATCH", "none"), list)

    def test_other_gateways_subscriptions_are_charged_and_limited(self):
        def subscribe(numbers):
            other.send("SUBSCRIBE", *(f"{number:04000}" for number in numbers))
            self.assertEqual([other.read()[2] - 1 for _ in numbers], list(numbers))

        other = self.connect_to_other_gateway()
        subscribe(range(500))
        wait_until(lambda: self.light("PUBSUB", "NUMSUB", "0" * 4000)[1] == 1, "they are counted")
        wait_until(lambda: self.charged() > 3 * MIB, "they are charged")
        subscribe(range(500, 2500))
        wait_until(lambda: "redis.subscribers_not_cached" in self.gateway.log(), "they exceed the limit")
        for number in range(0, 2500, 50):
            self.assertEqual([self.light("PUBLISH", f"{number:04000}", "sent"), other.read()[2]], [1, b"sent"])
        for number in range(20):
            other("PSUBSCRIBE", f"{number}-?")
        wait_until(lambda: all(self.light("PUBLISH", f"{number}-x", "") == 1 for number in range(20)), "patterns are counted")
        self.assertEqual([self.light("PUBLISH", "0-xx", ""), self.light("SPUBLISH", "0-x", "")], [0, 0])
        reads = metric(self.port, "shardkv_redis_row_read_total")
        for _ in range(20):
            self.assertEqual([self.light("PUBLISH", "unrelated", ""), self.light("SPUBLISH", "0-x", "")], [0, 0])
        self.assertLess(metric(self.port, "shardkv_redis_row_read_total") - reads, 100, "rows with unrelated patterns are read")
        self.assert_refused(self.light("PUBSUB", "NUMSUB", "0" * 4000))
        self.assert_refused(self.light("PUBSUB", "CHANNELS"))
        other.close()
        wait_until(lambda: not cluster.ctl("ls redis:{channels}#"), "their rows are deleted")

    def test_subscribers_are_counted_when_not_even_the_directory_keys_fit(self):
        other = self.connect_to_other_gateway()
        for subscriber in (other, self.heavy):
            subscriber("SUBSCRIBE", "news")
        other("PSUBSCRIBE", "n?ws")
        cluster.ctl_as_gateway("txn", "".join(f"put redis:{{channels}}#x{i:04000} x\n" for i in range(2500)))
        self.addCleanup(cluster.ctl_as_gateway, "delete --prefix redis:{channels}#x")
        self.assert_refused(self.light("PUBSUB", "NUMSUB", "news"))
        self.assertEqual([self.light("PUBLISH", channel, "") for channel in ("news", "nows", "none")], [3, 1, 0])

    def test_a_connection_may_idle_before_auth(self):
        client = self.clients.enter_context(self.gateway.client())
        self.assertEqual(select.select([client.socket], [], [], 32)[0], [], "the other ports' deadline has closed it")
        self.assertEqual(client("AUTH", tokens["light"]), "OK")

    def test_a_refused_transaction_writes_nothing(self):
        replies = self.heavy.pipeline([("MULTI",), ("SETRANGE", "unwritten", 400 * MIB, "x"), ("GET", "unwritten"), ("EXEC",)])
        self.assertRegex(replies[-1].text, "^EXECABORT.*OOM")
        self.assertEqual(self.heavy("EXISTS", "unwritten"), 0)

    def test_large_requests_are_skipped(self):
        for command in (("ECHO", bytes(40 * MIB)), ("DEL", *[bytes(MIB)] * 200)):
            refusal, pong = self.heavy.pipeline([command, ("PING",)])
            self.assert_refused(refusal)
            self.assertEqual(pong, "PONG")

    def test_reads_of_large_elements_are_bounded(self):
        for count in range(1, 41):
            self.assertEqual(self.heavy("RPUSH", "list", bytes(4 * MIB)), count)
        self.assert_refused(self.heavy("LRANGE", "list", 0, -1))

    def test_a_full_user_can_free_its_memory(self):
        for start, command, end in (("MULTI", lambda i: ("ECHO", bytes(50000)), "DISCARD"),
                                    ("PING", lambda i: ("WATCH", *(f"{i}:{j:03900}" for j in range(100))), "UNWATCH")):
            self.heavy(start)
            self.assert_refused(next(reply for i in range(4000) if isinstance(reply := self.heavy(*command(i)), Error)))
            self.assertEqual(self.light("SET", "light", bytes(100000)), "OK")
            self.assertEqual(self.heavy(end), "OK")
            wait_until(lambda: self.is_sanitized or self.status("VmRSS") < BUDGET / 2, "the memory is returned")

    def test_a_small_peak_is_returned_with_any_budget(self):
        for budget in ("0", "4GiB"):
            with self.subTest(budget), Gateway(cluster, f"--memory={budget}") as gateway, \
                    gateway.client() as large, gateway.client() as small:
                def anonymous(proc=Path(f"/proc/{gateway.process.pid}")):
                    return self.status("RssAnon", proc)

                for client in (large, small):
                    self.assertEqual(client.pipeline([("AUTH", tokens["heavy"]), ("MULTI",)]), ["OK", "OK"])
                before = anonymous()
                for _ in range(400):  # the small blocks keep the heap from shrinking by itself
                    self.assertEqual([large("ECHO", bytes(60000)), small("ECHO", bytes(2000))], ["QUEUED"] * 2)
                self.assertGreater(anonymous(), before + 16 * MIB)
                self.assertEqual(large("DISCARD"), "OK")
                wait_until(lambda limit=before + 10 * MIB: self.is_sanitized or anonymous() < limit, "the memory is returned")

    def test_a_lighter_user_displaces_clients_that_do_not_read(self):
        self.heavy("SETRANGE", "unread", 3 * MIB, "x")
        for client in [self.connect() for _ in range(60)]:
            client.socket.sendall(encode("GET", "unread") * 10)
        wait_until(lambda: self.charged() > 50 * MIB, "replies accumulate")
        self.assertEqual(self.light("SET", "light", bytes(3 * MIB)), "OK")
        self.assertEqual(len(self.light("GET", "light")), 3 * MIB)

    def test_only_the_writes_of_a_departed_client_run(self):
        def rows_read():
            return metric(self.port, "shardkv_redis_row_read_total")

        self.heavy("SET", "departed", b"x" * 3 * MIB)
        before = rows_read()
        self.heavy("GET", "departed")
        rows_per_get = rows_read() - before
        self.heavy.socket.sendall(encode("GET", "departed") * 100 + encode("RPUSH", "last", "write"))
        self.heavy.socket.recv(1)
        self.heavy.close()
        self.assertEqual(self.light("BLPOP", "last", 50), [b"last", b"write"])
        self.assertLess(rows_read() - before, 50 * rows_per_get)

    def test_concurrent_writes_wait_for_each_other(self):
        clients = [self.connect() for _ in range(24)]
        for i, client in enumerate(clients):
            client.send("SET", f"concurrent:{i}", bytes(MIB // 2))
        self.assertEqual([client.read() for client in clients], ["OK"] * 24)

    def test_a_burst_of_small_commands_waits(self):
        self.gateway = self.enterContext(Gateway(cluster, "--memory=64MiB"))
        clients = [self.connect() for _ in range(800)]
        freeze(self.gateway.process)  # so that all requests arrive together
        for i, client in enumerate(clients):
            client.send("INCR", f"burst:{i}")
        self.gateway.process.send_signal(signal.SIGCONT)
        self.assertEqual({client.read() for client in clients}, {1})

    def test_a_pop_watches_all_of_many_keys(self):
        self.heavy.send("BLPOP", *(f"queue:{i}" for i in range(3000)), 0)
        wait_until(lambda: info(self.light)["blocked_clients"] == "1", "the client blocks")
        self.light("RPUSH", "queue:2999", "job")
        self.assertEqual(self.heavy.read(), [b"queue:2999", b"job"])

    def test_subscriptions_are_bounded(self):
        self.assert_refused(self.heavy("SUBSCRIBE", *(f"{i:03000}" for i in range(4000))))
        self.assertEqual(self.heavy("PING"), "PONG")

    def test_a_large_message_reaches_many_readers(self):
        clients = [self.connect() for _ in range(30)]
        for client in clients:
            client("SUBSCRIBE", "news")
        with ThreadPoolExecutor(len(clients)) as pool:
            sizes = pool.map(lambda client: len(client.read()[2]), clients)
            self.light("PUBLISH", "news", bytes(4 * MIB))
            self.assertEqual(list(sizes), [4 * MIB] * len(clients))

    def test_overlapping_feeds_take_turns(self):
        client = self.connect("narrow")
        for size in range(1, 91):
            self.assertEqual(client("PSUBSCRIBE", "a" * size + ("*" if size == 90 else "?x"))[2], size)
        for payload in (bytes(2 * MIB), b"last"):
            self.light("PUBLISH", "a" * 100, payload)
            self.assertTrue(client.read()[3] == payload)

    def test_a_request_that_is_parsed_in_steps_is_intact(self):
        values = [b"", *(b"%d" % i for i in range(70000)), bytes(range(251)) * 9000, b""]
        self.assertEqual(self.heavy("RPUSH", "steps", *values), len(values))
        self.assertTrue(self.heavy("LRANGE", "steps", 0, -1) == values)

    def test_a_failed_allocation_fails_the_command(self):
        if self.is_sanitized:
            self.skipTest("a sanitizer needs unlimited memory")
        self.heavy("SETRANGE", "allocated", 50 * MIB, "x")
        resource.prlimit(self.gateway.process.pid, resource.RLIMIT_DATA, (self.status("VmData") + 30 * MIB, -1))
        self.assert_refused(self.heavy("GET", "allocated"))
        resource.prlimit(self.gateway.process.pid, resource.RLIMIT_DATA, (-1, -1))


if __name__ == "__main__":
    unittest.main()
