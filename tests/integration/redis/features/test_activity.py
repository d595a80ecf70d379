"""INFO's statistics, SLOWLOG and MONITOR: equal to Redis's, and within each user's permissions."""
import re
import signal
import unittest
from concurrent.futures import ThreadPoolExecutor

from processes import freeze
from redis_gateway import Error, Gateway, Redis
from secured_cluster import SecuredCluster
from server_checks import info

GRANTS = {"operator": "readwrite redis:", "auditor": "read redis:", "zero": "read redis:0:", "leaver": "read redis:0:",
          "shop": "readwrite redis:0:shop:", "blog": "readwrite redis:1:"}
COMMANDS = [("SET", "text", b"\0\xff\"\\\n\t ~"), ("GET", "text"), ("MGET", "text", "none", "none"), ("LPUSH", "text", "x"),
            ("GET",), ("NONSENSE",), ("MULTI",), ("INCR", "text"), ("HGET", "none", "f"), ("EXEC",), ("SELECT", 3),
            ("EVAL", "redis.call('set', KEYS[1], 1) return redis.call('get', KEYS[1])", 1, "k"),
            ("EVAL", "return redis.error_reply('MINE text')", 0), ("BLPOP", "none", 0.01)]


def setUpModule():
    global cluster, gateway, second, redis, replica, tokens
    cluster = unittest.enterModuleContext(SecuredCluster(authorization=True))
    replica = cluster.server(1)
    tokens = cluster.add_users(GRANTS)
    gateway, second, redis = map(unittest.enterModuleContext, (Gateway(cluster), Gateway(cluster), Redis()))


def shown(monitor):
    """The lines so far, without times and ports."""
    monitor.send("PING")
    return [re.sub(r"^\d+\.\d{6} |:\d+(?=\])", "", line) for line in iter(monitor.read, "PONG")]


def logged(client):
    return [entry[3] for entry in client("SLOWLOG", "GET", -1)]


class ActivityTest(unittest.TestCase):
    def connect(self, user="operator", server=None):
        client = self.enterContext((server or gateway).client())
        if server is not redis:
            self.assertEqual(client("AUTH", tokens[user]), "OK")
        return client

    def monitor(self, user="operator", server=None):
        client = self.connect(user, server)
        self.assertEqual(client("MONITOR"), "OK")
        return client

    def log_everything(self, client):
        self.assertEqual(client("CONFIG", "SET", "slowlog-log-slower-than", 0, "slowlog-max-len", 128), "OK")
        self.assertEqual(client("SLOWLOG", "RESET"), "OK")

    def test_statistics_and_monitor_equal_redis(self):
        def observe(server):
            client, monitor = self.connect(server=server), self.monitor(server=server)
            client("CONFIG", "RESETSTAT")
            client.pipeline(COMMANDS)
            counts = {name: re.sub(r"usec\w*=[\d.]+", "", value) for name, value in info(client, "all").items()
                      if name.startswith(("cmdstat_", "errorstat_", "keyspace_", "total_error_"))}
            return counts, shown(monitor)

        self.maxDiff = None
        self.assertEqual(observe(gateway), observe(redis))

    def test_invented_error_codes_displace_no_real_one(self):
        client = self.connect(server=second)
        client.pipeline([("EVAL", "return {err = ARGV[1]}", 0, f"{a}{b} text") for a in "ABCDEFGHIJKL" for b in "ABCDEFGHIJKL"])
        client("EVALSHA", "0" * 40, 0)
        self.assertEqual(info(client, "errorstats").get("errorstat_NOSCRIPT"), "count=1")

    def test_slowlog_equals_redis(self):
        def observe(server):
            client = self.connect(server=server)
            self.log_everything(client)
            for command in (("CONFIG", "SET", "slowlog-max-len", 4), ("CLIENT", "SETNAME", "me"), ("SADD", "set", *range(31)),
                            ("SADD", "set", *range(30)), ("ECHO", "x" * 129), ("AUTH", "nobody", "secret")):
                client(*command)
            return [(entry[3], entry[5]) for entry in client("SLOWLOG", "GET")], client("SLOWLOG", "LEN"), client("SLOWLOG", "GET", -2)

        self.assertEqual(observe(gateway), observe(redis))

    def test_latencies_match_the_slow_log(self):
        client = self.connect()
        self.log_everything(client)
        client("CONFIG", "RESETSTAT")
        client("APPEND", "timed", "x")
        duration = client("SLOWLOG", "GET", 1)[0][2]
        fields = info(client, "commandstats", "latencystats")
        self.assertIn(f"calls=1,usec={duration},", fields["cmdstat_append"])
        self.assertTrue(duration <= int(re.match(r"p50=(\d+)", fields["latency_percentiles_usec_append"])[1]) <= duration * 9 / 8 + 1)
        self.assertEqual(client("LATENCY", "HISTOGRAM", "append"),
                         [b"append", [b"calls", 1, b"histogram_usec", [1 << duration.bit_length(), 1]]])

    def test_a_retried_command_counts_once(self):
        clients, monitor = [self.connect(), self.connect(server=second)], self.monitor()
        clients[0]("CONFIG", "RESETSTAT")
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda client: [client("INCR", "hot") for _ in range(50)], clients))
        self.assertEqual(shown(monitor), ['[0 127.0.0.1] "INCR" "hot"'] * 50)
        self.assertRegex(info(clients[0], "commandstats")["cmdstat_incr"], "^calls=50,")

    def test_users_see_only_what_they_may_read(self):
        operator = self.connect()
        self.log_everything(operator)
        expected = {"auditor": "abcdef", "zero": "ace", "shop": "a", "blog": "b"}
        monitors = {user: self.monitor(user) for user in expected}
        self.connect("shop")("SET", "shop:1", "secret-a")
        self.connect("blog").pipeline([("SELECT", 1), ("SET", "post", "secret-b")])
        operator("SET", "other", "secret-c")
        operator("EVAL_RO", "return 1", 0, "secret-d")
        operator("BLPOP", "secret-e", 0.001)
        operator("COPY", "other", "secret-f", "DB", 2)
        operator("CONFIG", "SET", "requirepass", "secret-g")
        operator("HELLO", 2, "AUTH", "operator", tokens["operator"])
        for user, letters in expected.items():
            for text in str(shown(monitors[user])), str(logged(self.connect(user))[::-1]):
                self.assertEqual("".join(re.findall("secret-(.)", text)), letters, user)
                self.assertFalse([token for token in tokens.values() if token in text])

    def test_a_user_changes_only_its_own_slow_log(self):
        operator, shop = self.connect(), self.connect("shop")
        self.log_everything(operator)
        operator("ECHO", "before")
        for _ in range(200):
            shop("PING")
        self.assertEqual(shop.pipeline([("CONFIG", "SET", "slowlog-log-slower-than", -1), ("SLOWLOG", "RESET")]), ["OK"] * 2)
        operator("ECHO", "after")
        self.assertEqual(logged(shop), [])
        self.assertEqual(logged(operator)[:2], [[b"ECHO", b"after"], [b"ECHO", b"before"]])

    def test_a_user_changes_no_shared_statistics_or_thresholds(self):
        operator, name = self.connect(), "set-max-intset-entries"
        operator("LOLWUT")
        for user in ("blog", "auditor"):
            replies = self.connect(user).pipeline([("CONFIG", "RESETSTAT"), ("LATENCY", "RESET"), ("CONFIG", "SET", name, 1), ("CONFIG", "GET", name)])
            self.assertRegex(replies[0].text, "^NOPERM")
            self.assertEqual(replies[1:], [0, "OK", [name.encode(), b"1"]])
        self.assertIn(b"cmdstat_lolwut", operator("INFO", "commandstats"))
        self.assertEqual(operator("CONFIG", "GET", name)[1], b"512")

    def test_an_outage_reveals_no_setting(self):
        operator, blog = self.connect(), self.connect("blog")
        self.assertEqual(operator("CONFIG", "SET", "notify-keyspace-events", "lK"), "OK")
        self.addCleanup(operator, "CONFIG", "SET", "notify-keyspace-events", "")
        self.assertEqual(blog("CONFIG", "SET", "notify-keyspace-events", "sK"), "OK")
        self.assertEqual([client("CONFIG", "GET", "notify*")[1] for client in (operator, blog)], [b"lK", b"sK"])
        freeze(replica.process)
        self.addCleanup(replica.process.send_signal, signal.SIGCONT)
        self.assertEqual([client("CONFIG", "GET", "notify*")[1] for client in (operator, blog)], [b"lK", b"sK"])

    def test_a_monitor_ends_with_its_permission(self):
        switched, writer, leaver = self.monitor(), self.connect(), self.monitor("leaver")
        shown(switched)
        self.assertEqual(switched("AUTH", tokens["blog"]), "OK")
        cluster.ctl("role revoke-permission leaver read redis:0:")
        self.assertEqual(leaver.read(), Error("NOPERM the user has lost a permission that MONITOR used"))
        writer("SET", "late", 1)
        self.assertEqual(shown(switched), [])
        self.assertRaises(ConnectionError, leaver.read)

    def test_a_flood_disconnects_only_the_monitor(self):
        client, monitor = self.connect(), self.monitor()
        self.assertEqual(client("EVAL", "for i = 1, 2200 do redis.call('echo', ARGV[1]) end return 1", 0, bytes(4096)), 1)
        self.assertRegex(monitor.read().text, "^OOM")


if __name__ == "__main__":
    unittest.main()
