"""Watches deliver each change of an ordered key once and in order, wherever the key moves."""
import base64
import collections
import itertools
import json
import sys
import unittest

import ordered
from checks import run_tests
from key_value_api import KeyValue
from redis_gateway import Gateway
from two_groups import TwoGroups

import shardkv

TIMEOUT = 60
HISTORY_BYTES = 1 << 20


def by_key(changes):
    values = collections.defaultdict(list)
    for key, value in changes:
        values[key].append(value)
    return values


def matches(scope, key):
    if "tag" in scope:
        return b"{%s}" % scope["tag"] in key
    return key == scope["key"] if "key" in scope else key.startswith(scope["prefix"])


class WatchCase(unittest.TestCase):
    replica_flags = (f"--watch-history-size={HISTORY_BYTES}",)

    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(TwoGroups(shards=4, replica_flags=cls.replica_flags))

    def setUp(self):
        self.db = self.connect()
        self.written = []

    def connect(self):
        return self.enterContext(shardkv.connect(self.cluster.controllers, timeout=TIMEOUT))

    def watch(self, db=None, **options):
        return self.enterContext((db or self.db).watch(**options))

    def write(self, keys):
        for key in keys:
            value = b"%d" % len(self.written)
            self.db.put(key, value)
            self.written.append((key, value))

    def read(self, watch, count):
        for _ in range(count):
            change = watch.next(timeout=TIMEOUT)
            self.assertIsNotNone(change)
            self.assertNotEqual(change.kind, "lost")
            yield change.key, change.value

    def expect(self, watch, changes):
        self.assertEqual(by_key(self.read(watch, len(changes))), by_key(changes))
        self.assertIsNone(watch.next(timeout=0.001))


class Watches(WatchCase):
    def reshape(self, keys):
        """Reuses spares, merges in both groups, and returns keys to their former shard."""
        for step, key in [(ordered.add, "a/"), (ordered.split, "a/4"), (ordered.split, "a/6"), (ordered.merge, "a/4"),
                          (ordered.split, "a/2"), (ordered.move, "a/2"), (ordered.split, "a/4"), (ordered.merge, "a/6"),
                          (ordered.merge, "a/2"), (ordered.split, "a/6")]:
            step(self.cluster, key)
            self.write(keys)

    def test_every_scope_and_token_follows_the_keys(self):
        keys = [b"a/1{t}", b"a/3", b"a/5{t}", b"a/7", b"a-hashed{t}"]
        scopes = [{"prefix": b""}, {"prefix": b"a/"}, {"prefix": b"a/5{t}"}, {"key": b"a/7"}, {"tag": b"t"}]
        idle = self.connect()
        watches = [(scope, self.watch(idle, bytes_max=limit, **scope)) for scope in scopes for limit in (0, 1)]
        api = KeyValue(self.cluster.controllers)
        self.addCleanup(api.close)
        stream = api.stream("Watch", timeout=5 * TIMEOUT, prefix=b"a")
        next(stream)
        self.write(keys)
        for key in keys:
            self.db.delete(key)
            self.written.append((key, b""))
        self.reshape(keys)

        events = ((event.key, event.value) for response in stream for event in response.events)
        self.assertEqual(by_key(itertools.islice(events, len(self.written))), by_key(self.written))
        for scope, watch in watches:
            with self.subTest(scope):
                expected = [change for change in self.written if matches(scope, change[0])]
                tokens, seen = [watch.token], []
                for change in self.read(watch, len(expected)):
                    seen.append(change)
                    tokens.append(watch.token)
                self.assertEqual(by_key(seen), by_key(expected))
                for at in range(0, len(seen), 4):
                    with self.db.watch(token=tokens[at], **scope) as resumed:
                        self.expect(resumed, seen[at:])

    def test_a_client_with_an_old_map_starts_from_now(self):
        before_prefix = self.connect()
        ordered.add(self.cluster, "b/")
        before_split = self.connect()
        ordered.split(self.cluster, "b/5")
        self.write([b"b/1", b"b/7"])
        watches = [self.watch(db, prefix="b/") for db in (before_prefix, before_split)]
        token = base64.b64encode(watches[0].token).decode()
        self.write([b"b/7", b"b/1"])
        for watch in watches:
            self.expect(watch, self.written[2:])
        result = self.cluster.ctl("watch", "--prefix", "b/", "--from=-", "--limit=2", "--json", stdin=token + "\n")
        self.assertEqual({json.loads(line)["value"] for line in result.stdout.splitlines()}, {"2", "3"}, result)
        self.assertLess(self.watch(prefix="hashed").token[0], 3, "the released token format")

    def test_a_lost_marker_is_reported_and_the_watch_finds_the_keys(self):
        ordered.add(self.cluster, "c/")
        with self.db.watch(key="c/7") as watch:
            token = watch.token
        ordered.split(self.cluster, "c/5")
        for _ in range(5):
            self.db.put("c/1", bytes(HISTORY_BYTES // 4))
        watch = self.watch(key="c/7", token=token)
        self.assertEqual(self.watch(key="c/7", token=watch.token).next(timeout=TIMEOUT).kind, "lost")
        self.assertEqual(watch.next(timeout=TIMEOUT).kind, "lost")
        resumed = self.watch(key="c/7", token=watch.token)
        self.write([b"c/7"])
        self.expect(watch, self.written)
        self.expect(resumed, self.written)

    def test_filtered_watches_of_a_redis_gateway_follow_the_keys(self):
        ordered.add(self.cluster, "r/")
        gateway = self.enterContext(Gateway(self.cluster, "--key-prefix=r/"))
        writer, subscriber, cache = (self.enterContext(gateway.client()) for _ in range(3))
        self.assertEqual(writer("CONFIG", "SET", "notify-keyspace-events", "E$"), "OK")
        subscriber("SUBSCRIBE", "__keyevent@0__:set")
        subscriber("SUBSCRIBE", "news")
        cache("HELLO", 3)
        self.assertEqual(cache("CLIENT", "TRACKING", "ON", "BCAST"), "OK")
        for step in (ordered.split, ordered.merge):
            step(self.cluster, b"r/\0")
            name = step.__name__.encode()
            writer("SET", name, "value")
            self.assertEqual(subscriber.read()[-1], name)
            self.assertEqual(cache.read(), (">", [b"invalidate", [name]]))
            writer("PUBLISH", "news", name)
            self.assertEqual(subscriber.read(), [b"message", b"news", name])

    def watch_as_old_client(self, prefix):
        """Watches hash shard 0 without follows_ranges. Returns the encoded responses."""
        group = int(json.loads(self.cluster.must("query", "--json"))["owners"][0])
        api = KeyValue(self.cluster.server(group, self.cluster.leader(group)).address)
        self.addCleanup(api.close)
        request = b"\x10\x01\x20\x01\x2a" + bytes([len(prefix)]) + prefix
        return api.channel.stream_stream("/shardkv.v1.Kv/Watch")(iter([request]), timeout=TIMEOUT)

    def test_an_old_client_is_refused_only_where_it_would_miss_keys(self):
        running = self.watch_as_old_client(b"d")
        self.assertNotIn(b"ordered prefix", next(running))
        ordered.add(self.cluster, "d/")
        self.assertIn(b"ordered prefix", list(running)[-1])
        self.assertIn(b"ordered prefix", next(self.watch_as_old_client(b"d/1")))
        self.assertNotIn(b"ordered prefix", next(self.watch_as_old_client(b"d0")))


if __name__ == "__main__":
    run_tests(sys.argv[1:])
