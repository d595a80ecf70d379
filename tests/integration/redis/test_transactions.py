"""Atomicity, order and outcomes across two gateways and two groups."""
import collections
import contextlib
import re
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor

from cluster import Cluster, free_ports, wait_until
from page_rows import MeteredGateway, await_value
from redis_gateway import BIN_DIR, Error, Gateway, encode
from tripwire import Tripwire
from two_groups import TwoGroups

MANY = 1500  # needs a large transaction


def mset(keys, value):
    return ["MSET", *(word for key in keys for word in (key, value))]


def names(prefix, count):
    return [f"{prefix}:{i:05}" for i in range(count)]


class Transactions(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(TwoGroups(BIN_DIR))
        cls.gateways = [cls.enterClassContext(Gateway(cls.cluster)) for _ in range(2)]

    def setUp(self):
        self.first, self.second = (self.enterContext(gateway.client()) for gateway in self.gateways)

    @contextlib.contextmanager
    def repeating(self, step, gateways=(0,)):
        """Calls step(client, number) on each of these gateways until the block ends."""
        stop = threading.Event()
        started = threading.Barrier(len(gateways) + 1, timeout=90)

        def repeat(gateway):
            with self.gateways[gateway].client() as client:
                step(client, 0)
                started.wait()
                for number in range(1, 10_000_000):
                    if stop.is_set():
                        return
                    step(client, number)

        with ThreadPoolExecutor(len(gateways)) as pool:
            futures = [pool.submit(repeat, gateway) for gateway in gateways]
            try:
                started.wait()
                yield
            finally:
                stop.set()
                for future in futures:
                    future.result()

    def test_increments_run_once_during_failovers_and_migrations(self):
        replies = []
        with self.repeating(lambda client, _: replies.append(client("INCR", "once")), (0, 0, 1, 1)):
            for group in (1, 2):
                self.cluster.kill_leader(group)
            for shard in range(self.cluster.shards):
                self.cluster.migrate(shard)
        self.assertEqual(sorted(replies), list(range(1, len(replies) + 1)))
        self.assertEqual(int(self.second("GET", "once")), len(replies))

    def test_slow_script_is_not_starved_by_another_gateway(self):
        script = "local n = redis.call('INCR', KEYS[1]) for i = 1, 3000000 do end return n"
        replies = []
        with self.repeating(lambda client, _: replies.append(client("INCR", "hot")), (0,) * 4):
            for _ in range(5):
                replies.append(self.second("EVAL", script, 1, "hot"))
        self.assertEqual(sorted(replies), list(range(1, len(replies) + 1)))

    def test_slow_script_is_not_starved_by_plain_sets(self):
        script = "local n = redis.call('INCR', KEYS[1]) for i = 1, 3000000 do end return n"
        with self.repeating(lambda client, _: client("SET", "flooded", 1), (0,) * 4):
            self.assertEqual(self.second("EVAL", script, 1, "flooded"), 2)

    def test_intent_ages_by_the_clock_of_the_cluster(self):
        hour_ms = 3_600_000
        intent = b"\x0f\4none" + b"\3\1\1x" + (3 * hour_ms).to_bytes(8, "little") + bytes(9)
        self.cluster.ctl_as_gateway("put", "--hex", b"redis:0:aged".hex(), intent.hex(), "--ttl=875999h").check_returncode()
        self.assertEqual(self.first("GET", "aged"), b"x")
        self.assertEqual(round(int(self.cluster.ctl("ttl", "redis:0:aged").stdout) / hour_ms), 2)

    def test_pipelines_take_effect_in_order(self):
        keys = names("ordered", 12)
        with self.repeating(lambda client, number: client.pipeline([("SET", key, number) for key in keys])):
            for _ in range(60):
                values = list(map(int, self.second.pipeline([("GET", key) for key in reversed(keys)])))
                self.assertEqual(values, sorted(values))

    def test_reader_sees_a_renamed_key_exactly_once(self):
        keys = names("renamed", 5)
        self.first("SET", keys[0], "x")
        with self.repeating(lambda client, n: self.assertEqual(client("RENAME", keys[n % 5], keys[(n + 1) % 5]), "OK")):
            self.assertEqual({self.second("EXISTS", *keys) for _ in range(100)}, {1})

    def test_large_commits_are_atomic(self):
        keys = names("large", MANY)
        with self.repeating(lambda client, number: self.assertEqual(client(*mset(keys, number)), "OK")):
            for number in range(3):
                self.assertEqual(len(set(self.second("MGET", *keys[::100]))), 1)
                self.assertEqual(len(set(self.second("MGET", *keys))), 1)
                self.assertEqual(self.second(*mset(keys, -number)), "OK")
        self.assertEqual(self.second("DEL", *keys), MANY)
        self.assertEqual(self.first("EXISTS", *keys), 0)

    def test_large_commit_keeps_ttls_and_writes_pages(self):
        keys = names("kept", MANY)
        self.first("SET", keys[0], 1, "EX", 5000)
        self.first("SET", keys[1], 1, "EX", 5000)
        replies = self.first.pipeline([["MULTI"], *(("INCR", key) for key in keys), ("PERSIST", keys[1]),
                                       ("RPUSH", "kept", *keys), ("EXPIRE", "kept", 7000), ["EXEC"]])
        self.assertEqual(replies[-1], [2, 2, *[1] * (MANY - 2), 1, MANY, 1])
        self.assertEqual([round(self.second("TTL", key), -3) for key in (keys[0], "kept")], [5000, 7000])
        self.assertEqual(self.cluster.ctl("ttl", f"redis:0:{keys[1]}").stdout.strip(), "never")
        self.assertEqual(self.second("LRANGE", "kept", 0, -1), [key.encode() for key in keys])

    def test_reader_resolves_the_intents_of_a_dead_gateway(self):
        def sized(data):
            return bytes([len(data)]) + data

        for key, decision, expected in (("committed", "committed", b"new"), ("undecided", "pending", b"old")):
            intent = b"\x0f" + sized(key.encode()) + b"".join(sized(b"\x01" + sized(v)) + bytes(8) for v in (b"old", b"new"))
            self.cluster.ctl("put", key, decision).check_returncode()
            self.cluster.ctl_as_gateway("put", "--hex", f"redis:0:{key}".encode().hex(), intent.hex()).check_returncode()
            self.assertEqual(self.first("GET", key), expected)
            # After a rollback, the old gateway must find no decision that it could commit.
            self.assertEqual(self.cluster.ctl("get", key).returncode == 0, decision == "committed")
            self.cluster.ctl("delete", key).check_returncode()
            self.assertEqual(self.second("GET", key), expected)

    def test_gateway_killed_in_a_large_commit_leaves_all_or_nothing(self):
        keys = names("killed", 20000)
        with MeteredGateway(self.cluster) as gateway, gateway.client() as client:
            client.send(*mset(keys, "x"))
            wait_until(lambda: gateway.metric("large_commit_total") == 1, "the commit has begun")
        self.assertIn(self.first("EXISTS", *keys[::40]), (0, len(keys) // 40))

    def test_gateway_killed_after_its_commit_point_loses_no_message(self):
        keys = names("announced", 20000)
        self.second("SUBSCRIBE", "announcements")
        with Gateway(self.cluster) as gateway, gateway.client() as client:
            commands = [["MULTI"], mset(keys, "x"), ("PUBLISH", "announcements", "done"), ["EXEC"]]
            client.socket.sendall(b"".join(encode(*command) for command in commands))
            await_value(lambda: self.first("GET", keys[0]), b"x", pause_s=0)
        self.first("PUBLISH", "announcements", "later")
        self.assertEqual(self.second.read()[2], b"done")
        self.assertEqual(self.first("EXISTS", *keys[::40]), len(keys) // 40)

    def test_large_commit_writes_each_row_once(self):
        with MeteredGateway(self.cluster, "--sweep-interval=24h") as gateway, gateway.client() as client:
            value = b"0123456789" * 900_000
            self.assertEqual(client(*mset(names("single", MANY), 1), "single", value), "OK")
            self.assertEqual(gateway.metric("cluster_write_total"), 1)
        self.assertTrue(self.second("GET", "single") == value)

    def test_wide_read_is_not_starved_by_writers(self):
        keys = names("wide", MANY)
        with self.repeating(lambda client, number: client(*mset(keys[::100], number)), (0, 0)):
            for _ in range(3):
                self.assertEqual(len(set(self.second("MGET", *keys)[::100])), 1)

    def test_wide_read_beside_plain_sets_never_runs_again(self):
        keys = names("prices", 10_000)
        with (MeteredGateway(self.cluster) as gateway, gateway.client() as client,
              self.repeating(lambda writer, number: writer("SET", keys[number * 37 % len(keys)], 1), (0,) * 4)):
            for _ in range(2):
                self.assertEqual(set(client("MGET", *keys)), {None, b"1"})
            self.assertEqual(gateway.metric("retry_total"), 0)

    def test_read_of_two_groups_gets_each_key_once(self):
        keys = names("quiet", 16)
        self.first(*mset(keys[:8], 1))
        with (MeteredGateway(self.cluster, "--sweep-interval=24h") as gateway, gateway.client() as client,
              self.repeating(lambda writer, number: writer("SET", f"unrelated:{number % 1000}", 1))):
            for _ in range(100):
                self.assertEqual(client("MGET", *keys), [b"1"] * 8 + [None] * 8)
            self.assertLess(gateway.metric("row_read_total"), 150 * len(keys))

    def test_refused_command_does_not_affect_its_neighbors(self):
        self.cluster.ctl_as_gateway("put", "redis:0:foreign", "not a head").check_returncode()
        replies = self.first.pipeline([("INCR", "neighbor"), ("MSET", "neighbor", 50, "k" * 5000, 1), ("INCR", "neighbor"),
                                       ("GET", "foreign"), ("INCR", "neighbor")])
        self.assertEqual(replies[::2], [1, 2, 3])
        self.assertIn("key is too long", replies[1].text)
        self.assertIn("corrupt", replies[3].text)

    def test_watch_sees_a_short_lived_key_that_the_client_has_read(self):
        self.first("WATCH", "coupon")
        self.second("SET", "coupon", 10)
        self.assertEqual(self.first("GET", "coupon"), b"10")
        self.second("DEL", "coupon")
        self.assertEqual(self.first.pipeline([["MULTI"], ("SET", "credit", 10), ["EXEC"]]), ["OK", "QUEUED", None])

    def test_transactions_within_a_group_survive_locks_migrations_and_failovers(self):
        keys, counts = names("pair", 6), collections.Counter()

        def increment_pair(client, number):
            pair = [keys[number % 6], keys[(number + 1) % 6]]
            self.assertIsInstance(client.pipeline([["MULTI"], *(("INCR", key) for key in pair), ["EXEC"]])[-1], list)
            counts.update(pair)

        def lock_all(client, number):
            self.assertEqual(client.pipeline([["MULTI"], ("MGET", *keys), ("SET", "audit", number), ["EXEC"]])[-1][1], "OK")

        with self.repeating(increment_pair), self.repeating(lock_all, gateways=(1,)):
            for shard in (0, 1, 0, 1):
                self.cluster.migrate(shard)
            self.cluster.kill_leader(1)
        self.assertEqual([int(value or 0) for value in self.first("MGET", *keys)], [counts[key] for key in keys])

    def test_watch_sees_a_write_of_the_same_value_by_another_gateway(self):
        self.first("INCR", "watched")
        self.first("WATCH", "watched")
        self.second("SET", "watched", 1)
        self.assertEqual(self.first.pipeline([["MULTI"], ("INCR", "watched"), ["EXEC"]]), ["OK", "QUEUED", None])

    def test_cached_head_is_never_trusted(self):
        for _ in range(20):
            self.assertEqual(self.first("SETNX", "cached", "x"), 1)
            self.assertEqual(self.second("DEL", "cached"), 1)


class Outcomes(unittest.TestCase):
    def test_outage_fails_a_read_and_closes_the_connection_of_a_write(self):
        """The outage starts with the write itself, because the gateway may read before it writes."""
        port, value = free_ports(1)[0], b"starts the outage"
        proxy = self.enterContext(Tripwire(port, value))
        cluster = self.enterContext(Cluster(BIN_DIR, groups=()))
        [replica] = cluster.new_group(1)
        replica.address, replica.listen = proxy.address, f"127.0.0.1:{port}"
        replica.start()
        cluster.join(1, seconds=20)
        with Gateway(cluster, "--timeout=2s") as gateway:
            reader, writer = self.enterContext(gateway.client()), self.enterContext(gateway.client())
            wait_until(lambda: reader("GET", "counter") is None, "the group serves")
            writer.socket.sendall(encode("SET", "key", value) + encode("SELECT", 0) + encode("SET", "later", 1))
            wait_until(proxy.tripped.is_set, "the write is in flight")
            selected, refused = reader.pipeline([("SELECT", 0), ("INCR", "counter")])
            self.assertEqual(selected, "OK")
            self.assertRegex(refused.text, "^TRYAGAIN .*not executed")
            self.assertRaises(ConnectionError, writer.read)
            proxy.released.set()
            wait_until(lambda: not isinstance(reader("GET", "counter"), Error), "the group serves again")
            self.assertEqual(reader("MGET", "counter", "later"), [None, None])

    def test_a_client_that_gives_up_during_an_outage_pops_nothing(self):
        with Cluster(BIN_DIR) as cluster, Gateway(cluster) as gateway:
            impatient, other = self.enterContext(gateway.client()), self.enterContext(gateway.client())
            other("RPUSH", "jobs", "job")
            with cluster.stopped_group():
                impatient.send("BRPOP", "jobs", 2)
                wait_until(lambda: re.search(rb"idle=[1-9].*cmd=brpop", other("CLIENT", "LIST")), "the client has waited")
                impatient.close()
                self.assertEqual(other("PING"), "PONG")
            self.assertEqual(other("RPOP", "jobs"), b"job")  # runs after the abandoned command


if __name__ == "__main__":
    unittest.main()
