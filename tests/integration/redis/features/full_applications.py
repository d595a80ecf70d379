"""`shardctl redis add` on three secure nodes, and what it lets an application see."""
import contextlib
import json
import ssl
import unittest
from pathlib import Path

from nodes import TIMEOUT, Nodes, wait_for
from redis_gateway import BIN_DIR, Client, Error, free_ports
from tracking_case import EVERYTHING

LIBRARY = "#!lua name=app\nredis.register_function('owner', function() return '%s' end)"


class Applications(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cluster = cls.cluster = cls.enterClassContext(Nodes(Path(BIN_DIR).parent))
        [cls.port] = free_ports(1)
        secure = [f"--join={cluster.join}", f"--token={cluster.token}"]
        for number in (1, 2, 3):
            cluster[number].start(*secure, f"--redis-listen={cluster[number].host}:{cls.port}")
        cluster.ctl("init", *secure, "--shards=8")
        cluster.settle(3)

    def add(self, arguments):
        return json.loads(self.cluster.ctl("redis", "add", "--json", *arguments.split()))

    def connect(self, app, node=1, protocol=2):
        def attempt():
            with contextlib.suppress(ConnectionRefusedError):
                return Client(self.port, self.cluster[node].host, ssl.create_default_context(cafile=self.cluster.profile / "ca.pem"))
        client = self.enterContext(wait_for(attempt, "the gateway listens"))
        self.assertEqual(client.pipeline([("HELLO", protocol, "AUTH", app["user"], app["token"]), ("SELECT", app["db"])])[1], "OK")
        return client

    def assert_error(self, reply, pattern):
        self.assertIsInstance(reply, Error)
        self.assertRegex(reply.text, pattern)

    def permissions(self, role):
        return next(entry["permissions"] for entry in json.loads(self.cluster.ctl("role", "list", "--json")) if entry["role"] == role)

    def test_everything_works_on_every_gateway(self):
        app = self.add("shop --db=1")
        one, other, subscriber = (self.connect(app, node) for node in (1, 2, 3))
        subscriber("SUBSCRIBE", "news")
        wait_for(lambda: one("PUBSUB", "NUMSUB", "news")[1] == 1, "the subscriber is counted")
        self.assertEqual([one("PUBLISH", "news", "x"), subscriber.read()[2]], [1, b"x"])
        self.assertEqual([other("EVAL", "redis.call('PUBLISH', 'news', 'y')", 0), subscriber.read()[2]], [None, b"y"])
        one("MSET", *range(300))
        cursor, first = one("SCAN", 0)
        self.assertEqual([len(first + other("SCAN", cursor)[1]), other("DBSIZE")], [150, 150])
        self.assertEqual(other("EVALSHA", one("SCRIPT", "LOAD", "return 7"), 0), 7)
        self.assertEqual([one("FUNCTION", "LOAD", LIBRARY % "shop"), other("FCALL", "owner", 0)], [b"app", b"shop"])
        self.assertEqual([one("FLUSHDB"), other("DBSIZE"), one("SCRIPT", "FLUSH"), one("FUNCTION", "FLUSH")], ["OK", 0, "OK", "OK"])
        self.assertEqual(one("CONFIG", "SET", "notify-keyspace-events", "E$"), "OK")
        subscriber("SUBSCRIBE", "__keyevent@1__:set")
        self.assertEqual([other("SET", "k", 1), subscriber.read()[2]], ["OK", b"k"])

        reader = self.add("report --db=1 --read-only --share-keys")
        self.assertEqual(reader["keys_shared_with"], ["shop"])
        self.assertEqual(reader["channels_shared_with"], [])
        client = self.connect(reader)
        self.assertEqual(client("GET", "k"), b"1")
        for command in ("SET k 2", "PUBLISH news x", "FLUSHDB"):
            self.assert_error(client(*command.split()), "^NOPERM")

    def test_neighbors_are_isolated(self):
        ann, bob = (self.add(f"{name} --db=2 --key-prefix={name}: --channel-prefix={name}:") for name in ("ann", "bob"))
        owner, neighbor = self.connect(ann), self.connect(bob)
        owner("MSET", *(f"ann:{number}" for number in range(300)))
        cursor, digest = owner("SCAN", 0, "MATCH", "ann:*")[0], owner("SCRIPT", "LOAD", "return 8")
        owner("FUNCTION", "LOAD", LIBRARY % "ann")
        for command, error in ((("GET", "ann:0"), "NOPERM"), (("SUBSCRIBE", "ann:c"), "NOPERM"), (("PUBLISH", "ann:c", 1), "NOPERM"),
                               (("SCAN", cursor, "MATCH", "bob:*"), "invalid cursor"), (("EVALSHA", digest, 0), "NOSCRIPT"),
                               (("FCALL", "owner", 0), "not found"), (("CLIENT", "TRACKING", "ON", "BCAST"), "NOPERM"),
                               (("CLIENT", "TRACKING", "ON", "REDIRECT", owner("CLIENT", "ID")), "does not exist")):
            self.assert_error(neighbor(*command), error)
        spoilers = ("SCRIPT FLUSH", "FUNCTION FLUSH", "CONFIG SET tracking-table-max-keys 1", "CLIENT PAUSE 10000000")
        self.assertEqual([neighbor(*command.split()) for command in spoilers], ["OK"] * 4)
        self.assertEqual(owner("CONFIG", "GET", "tracking-table-max-keys")[1], b"1000000")
        far = self.connect(ann, 2)
        self.connect(ann)("SUBSCRIBE", "ann:c")
        wait_for(lambda: far("PUBLISH", "ann:c", 1) == 1, "the subscriber is counted")
        self.assertEqual([far("SCAN", cursor, "MATCH", "ann:*")[0], far("EVALSHA", digest, 0), far("FCALL", "owner", 0)], [b"0", 8, b"ann"])

        token = self.cluster.work / "bob.token"
        token.write_text(bob["token"])
        for prefix in {entry["prefix"] for entry in self.permissions("redis-ann")} - {"redis:{function}:shared"}:
            for command in ("get", "delete"):
                self.assertIn("no permission", self.cluster.run(TIMEOUT, f"--token-file={token}", command, prefix).stderr)

    def test_channels_are_private_unless_shared(self):
        eve, joe = self.add("eve --db=6"), self.add("joe --db=7")
        subscriber, names = self.connect(joe), ("jobs", "__keyevent@7__:del", "__redis__:invalidate", "x" * 4000)
        subscriber.pipeline([*(("SUBSCRIBE", name) for name in names), ("PSUBSCRIBE", "p*")])
        for node in (1, 2):
            stranger, owner = self.connect(eve, node), self.connect(joe, node)
            wait_for(lambda owner=owner: owner("PUBSUB", "NUMPAT") == 1 and len(owner("PUBSUB", "CHANNELS")) == 4, "they are counted")
            self.assertEqual(stranger("PUBSUB", "CHANNELS"), [])
            for name in (*names, "p1"):
                self.assertEqual([stranger("PUBLISH", name, "forged"), owner("PUBLISH", name, "real")], [0, 1])
                self.assertEqual(subscriber.read()[-2:], [name.encode(), b"real"])

        self.add("eve --db=6 --share-channels --update")
        self.assertIn("eve", self.add("joe --db=7 --share-channels --update")["channels_shared_with"])
        self.assertRaises(ConnectionError, subscriber.read)
        subscriber = self.connect(joe)
        wait_for(lambda: subscriber("SUBSCRIBE", "jobs") == [b"subscribe", b"jobs", 1], "the subscriber has switched")
        wait_for(lambda: stranger("PUBLISH", "jobs", "shared") == 1, "the publisher has switched")
        self.assertEqual(subscriber.read()[2], b"shared")

    def test_stored_code_has_quotas(self):
        app = self.add("coder --db=8")
        one, other = self.connect(app), self.connect(app, 2)
        for prefix in (entry["prefix"] for entry in self.permissions("redis-coder")):
            if prefix.startswith(("redis:script:", "redis:{function}:user:")):
                self.assertIn(prefix, self.cluster.ctl("quota", "list", "--json"))
                self.cluster.ctl("quota", "set", f"--prefix={prefix}", "--bytes=1")
        self.add("coder --db=8")  # keeps the lower limits
        sizes = iter(range(100, 100_000, 100))
        wait_for(lambda: "OOM" in str(one("FUNCTION", "LOAD", "REPLACE", LIBRARY % ("x" * next(sizes)))), "libraries are refused")
        wait_for(lambda: other("SCRIPT", "EXISTS", one("SCRIPT", "LOAD", f"return {next(sizes)}")) == [0], "scripts are not stored")
        self.assertEqual([one("SET", "a", 1), one("FUNCTION", "FLUSH"), one("SCRIPT", "FLUSH")], ["OK"] * 3)

    def test_repetitions_and_mistakes(self):
        for command in ("role add redis-blog", "role grant-permission redis-blog readwrite redis:9:"):  # an interrupted run
            self.cluster.ctl(*command.split())
        app = {"user": "blog", "db": 3, "token": self.cluster.ctl("redis", "add", "blog", "--db=3")}
        granted = self.permissions("redis-blog")
        self.assertNotIn("redis:9:", [entry["prefix"] for entry in granted])
        self.assertIsNone(self.add("blog --db=3")["token"])
        for arguments, code, message in (
                ("blog --db=4", 1, "--update"), ("other --db=3 --key-prefix=a", 1, "--share-keys"), ("other", 2, "--db"),
                ("other --db=16", 2, "15"), ("o'brien --db=4", 2, "invalid name"), (f"other --db=4 --key-prefix={'a' * 250}", 2, "too long"),
                ("other --db=4 --no-channels --channel-prefix=a", 2, "only one")):
            done = self.cluster.run(TIMEOUT, "redis", "add", *arguments.split())
            self.assertEqual((done.returncode, done.stdout), (code, ""), done.stderr)
            self.assertIn(message, done.stderr)
        self.assertEqual(self.permissions("redis-blog"), granted)
        self.assertEqual(self.connect(app)("SET", "a", 1), "OK")
        self.add("blog --db=3 --read-only --update")
        self.assert_error(self.connect(app)("SET", "a", 1), "^NOPERM")

    def test_tracking_follows_permissions(self):
        app = self.add("cache --db=5 --key-prefix=hot: --no-channels")
        writer = self.add("filler --db=5 --share-keys")
        client, broadcaster, subscriber = self.connect(app), self.connect(app, protocol=3), self.connect(app)
        self.assertEqual(broadcaster("CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", "hot:a"), "OK")
        self.assertEqual(client("CLIENT", "TRACKING", "ON", "REDIRECT", subscriber("CLIENT", "ID")), "OK")
        self.assertEqual(subscriber("SUBSCRIBE", "__redis__:invalidate")[2], 1)
        for node in (1, 2):
            client("GET", "hot:a")
            self.connect(writer, node)("MSET", "secret", 1, "hot:a", node)
            self.assertEqual([subscriber.read()[2], broadcaster.read()[1][1]], [[b"hot:a"]] * 2)

        switcher = self.connect(app, protocol=3)
        switcher.pipeline([("CLIENT", "TRACKING", "ON"), ("GET", "hot:a")])
        self.assertEqual([switcher("AUTH", writer["token"]), switcher.read()], [EVERYTHING, "OK"])

        client("GET", "hot:a")
        self.add("cache --db=5 --key-prefix=hot:b --no-channels --share-keys --update")
        self.assertEqual([subscriber.read()[2], broadcaster.read()], [None, EVERYTHING])
        self.assertRaises(ConnectionError, broadcaster.read)
        client("GET", "hot:b")
        self.connect(writer, 2)("SET", "hot:b", 1)
        self.assertEqual(subscriber.read()[2], [b"hot:b"])


if __name__ == "__main__":
    unittest.main()
