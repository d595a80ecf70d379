"""CLIENT TRACKING across two gateways, and CLIENT REPLY, NO-EVICT and PAUSE."""
import unittest

from cluster import wait_until
from differential import caching
from redis_gateway import Error, Gateway, Redis, encode
from server_checks import client_list, info
from tracking_case import EVERYTHING, TrackingCase, invalidation


class Tracking(TrackingCase):
    def test_messages_match_redis(self):
        redis, gateway = self.enterContext(Redis()), self.enterContext(Gateway(self.cluster))
        self.track(server=gateway)
        for seed, mode in enumerate(caching.MODES):
            for ours, theirs in zip(*(caching.conversation(server, mode, seed, 60) for server in (gateway, redis))):
                self.assertEqual(ours, theirs, mode)

    def test_a_racing_write_is_invalidated_after_the_reply(self):
        gateway = self.enterContext(Gateway(self.cluster))
        for key, server, options in (("race:1", self.far, ()), ("race:2", gateway, ()), ("race:3", self.far, ("BCAST", "PREFIX", "race:3"))):
            client, writer = self.connect(gateway), self.connect(server)
            client.pipeline([("HELLO", 3), ("CLIENT", "TRACKING", "ON", *options)])
            for value in range(1, 60):
                writer.send("INCR", key)
                reply = client("EVAL_RO", "local v = redis.call('GET', ARGV[1]) for i = 1, 2e5 do end return v", 0, key)
                while isinstance(reply, tuple):
                    reply = client.read()
                self.assertEqual(writer.read(), value)
                if int(reply or 0) < value:
                    self.assertIn(client.read(), (invalidation(key), EVERYTHING))

    def test_expiry_of_keys_and_fields(self):
        for options in ((), ("BCAST", "NOLOOP", "PREFIX")):
            for name, fields, left in (("PEXPIRE", (), 0), ("HPEXPIRE", ("FIELDS", 1, "a"), 1)):
                key = f"ttl:{name}:{len(options)}"
                client = self.track(*options, key) if options else self.track()
                client.pipeline([("MULTI",), ("HSET", key, "a", 1, "b", 2), (name, key, 50, *fields), ("HLEN", key), ("EXEC",)])
                self.assertEqual(client.read(), invalidation(key))
                self.assertEqual(self.connect(self.near)("HLEN", key), left)

    def test_pipelined_caching_reads_share_their_rows(self):
        client, writer = self.track("OPTIN"), self.connect(self.near)
        read = [("CLIENT", "CACHING", "YES"), ("MULTI",), ("PTTL", "opted"), ("GET", "opted"), ("EXEC",), ("GET", "plain")]
        before = self.near.metric("row_read_total")
        self.assertEqual(client.pipeline(read * 100), ["OK", "OK", "QUEUED", "QUEUED", [-2, None], None] * 100)
        self.assertLess(self.near.metric("row_read_total") - before, 100)
        failing = [("PING",), ("MULTI",), ("GET", "k" * 5000), ("EXEC",), ("PING",), ("MULTI",), ("EXEC",), ("EXEC",)]
        self.assertEqual(client.pipeline(failing), [writer(*command) for command in failing])
        writer("MSET", "plain", 1, "opted", 1)
        self.assertEqual([client.read(), client("PING")], [invalidation("opted"), "PONG"])

    def test_flush(self):
        for server, expected in ((self.far, invalidation("flushed")), (self.near, EVERYTHING)):
            client = self.track()
            client.pipeline([("SELECT", 5), ("SET", "flushed", 1), ("GET", "flushed")])
            self.connect(server).pipeline([("SELECT", 5), ("FLUSHDB",)])
            self.assertEqual(client.read(), expected)

    def test_memory_limit_evicts_with_invalidations(self):
        gateway = self.enterContext(Gateway(self.cluster, "--memory=64MiB"))
        client, cached = self.track(server=gateway), set()
        for part in range(40):
            keys = [b"%d:%03000d" % (part, number) for number in range(100)]
            cached.update(keys)
            cached.difference_update(key for _, (_, keys) in caching.exchange(client, [("MGET", *keys)])[1:] for key in keys)
        self.assertEqual(int(info(self.connect(gateway), "stats")["tracking_total_keys"]), len(cached))
        self.assertIn(len(cached), range(1000, 2000))

    def test_an_id_of_another_gateway_matches_no_client(self):
        one, other = (self.connect(self.enterContext(Gateway(self.cluster))) for _ in range(2))
        self.assertEqual(one("CLIENT", "TRACKING", "ON", "REDIRECT", other("CLIENT", "ID")),
                         Error("ERR The client ID you want redirect to does not exist"))

    def test_reply_modes_match_redis(self):
        script = ("CLIENT SETNAME end, CLIENT REPLY SKIP, INCR n, INCR n, INCR n, CLIENT REPLY SKIP, NONSENSE, PING, CLIENT REPLY SKIP, "
                  "CLIENT REPLY SKIP, MULTI, GET n, EXEC, CLIENT REPLY OFF, RPUSH q a b, BLPOP q 0, CLIENT REPLY SKIP, BLPOP none 0.01, "
                  "SUBSCRIBE c, UNSUBSCRIBE, INCR n, CLIENT REPLY ON, LLEN q, CLIENT REPLY OFF, RESET, CLIENT SETNAME end")
        commands = [command.split() for command in script.split(", ")]
        self.assertEqual(*(caching.exchange(self.connect(server), commands) for server in (self.near, self.enterContext(Redis()))))

    def test_no_evict_spares_the_largest_client(self):
        gateway = self.enterContext(Gateway(self.cluster, "--total-client-memory=8MiB"))
        spared, other = self.connect(gateway), self.connect(gateway)
        spared.pipeline([("CLIENT", "NO-EVICT", "ON"), ("CLIENT", "NO-TOUCH", "ON")])
        self.assertIn("eT", [client["flags"] for client in client_list(other)])
        queued = [("MULTI",), *[("ECHO", b"x" * 100_000)] * 60]
        spared.pipeline(queued)
        self.assertRaises(ConnectionError, other.pipeline, queued)
        self.assertEqual(spared("DISCARD"), "OK")

    def test_pause(self):
        gateway = self.enterContext(Gateway(self.cluster))
        admin, client, far = self.connect(gateway), self.connect(gateway), self.connect(self.far)
        popper = self.block(gateway, "BLPOP", "paused:list", 0)
        self.assertEqual(admin("CLIENT", "PAUSE", 10**7, "WRITE"), "OK")
        far("RPUSH", "paused:list", "x")
        self.block(gateway, "INCR", "paused").close()
        wait_until(lambda: self.blocked_count(gateway) == 1, "the paused client has left")
        client.socket.sendall(encode("GET", "paused") + encode("INCR", "paused"))
        wait_until(lambda: self.blocked_count(gateway) == 2, "the write waits")
        self.assertEqual([client.read(), admin("GET", "paused"), admin("LLEN", "paused:list")], [None, None, 1])
        self.assertEqual(admin.pipeline([("CLIENT", "PAUSE", 1), ("CLIENT", "UNPAUSE")]), ["OK"] * 2)
        self.assertEqual([client.read(), popper.read()], [1, [b"paused:list", b"x"]])
        far("SET", "paused", 1, "PX", 100)
        self.assertEqual(admin.pipeline([("CLIENT", "PAUSE", 300), ("GET", "paused")]), ["OK", None])


if __name__ == "__main__":
    unittest.main()
