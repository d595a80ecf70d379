"""Pub/sub across two gateways. test_blocking.py covers failovers and migrations."""
import os
import time
import unittest

from cluster import wait_until
from redis_gateway import Error, Gateway, Redis, encode
from two_gateways import TwoGatewaysTest

PUBSUB_WAIT_S = 0.25


def conversation(subscriber, publisher, protocol):
    subscriber("HELLO", protocol)
    replies = []
    for client, command, count in [
        (subscriber, "UNSUBSCRIBE", 1), (subscriber, "SUBSCRIBE r:a r:b r:a ", 4), (subscriber, "PSUBSCRIBE r:[ab] r:z*", 2),
        (subscriber, "SSUBSCRIBE r:a", 1), (subscriber, "GET key", 1), (subscriber, "PING", 1), (subscriber, "PING x", 1),
        (publisher, "PUBLISH r:a 1", 2), (publisher, "SPUBLISH r:a 2", 1), (publisher, "PUBLISH r:c 3", 0),
        (publisher, "PUBLISH r:z\0{} \r\n", 1), (publisher, "PUBLISH  ", 1), (publisher, "PUBSUB NUMSUB r:a r:z", 0),
        (publisher, "PUBSUB CHANNELS r:b*", 0), (publisher, "PUBSUB CHANNELS a b", 0), (publisher, "PUBSUB SHARDCHANNELS r:*", 0),
        (publisher, "PUBSUB SHARDNUMSUB r:a r:b", 0), (publisher, "PUBSUB NUMSUB", 0), (publisher, "PUBSUB what", 0),
        (subscriber, "UNSUBSCRIBE r:a r:a r:x ", 4), (subscriber, "UNSUBSCRIBE", 1), (subscriber, "UNSUBSCRIBE", 1),
        (subscriber, "SUNSUBSCRIBE", 1), (subscriber, "PUNSUBSCRIBE r:z*", 1), (subscriber, "RESET", 1),
        (publisher, "PUBLISH r:a 4", 0), (subscriber, "PING", 1),
    ]:
        client.send(*command.split(" "))
        replies.append((command, client is publisher and publisher.read(), [subscriber.read() for _ in range(count)]))
    return replies


class PubSub(TwoGatewaysTest):
    def test_replies_match_redis(self):
        redis = self.enterContext(Redis())
        for protocol in (2, 3):
            self.assertEqual(*(conversation(self.connect(server), self.connect(server), protocol) for server in (self.near, redis)))

    def test_order_holds_across_channels_and_gateways(self):
        subscribers = [self.subscribe(server, "order:*", "psubscribe") for server in (self.near, self.far)]
        messages = [[b"order:%d" % (i % 7), b"%d" % i] for i in range(3000)]
        self.connect(self.near).pipeline([("PUBLISH", *message) for message in messages[:1500]])
        self.connect(self.far).pipeline([("MULTI",), *(("PUBLISH", *message) for message in messages[1500:]), ("EXEC",)])
        for subscriber in subscribers:
            self.assertEqual([subscriber.read()[2:] for _ in messages], messages)

    def test_a_publish_does_not_overtake_a_queued_subscription(self):
        publisher = self.connect(self.near)
        ways = [("subscribe", "{}", lambda channel: publisher("PUBLISH", channel, "first")),
                ("psubscribe", "{}*", lambda channel: publisher("EVAL", "return redis.call('publish', ARGV[1], 'first')", 0, channel)),
                ("ssubscribe", "{}", lambda channel: publisher.pipeline([("MULTI",), ("SPUBLISH", channel, "first"), ("EXEC",)])[-1][0])]
        for i, (command, form, publish) in enumerate(ways * 10):
            subscriber, channel = self.connect(self.near), f"room:{i}:"
            subscriber("HELLO", 3)
            subscriber.socket.sendall(encode("PING") + encode("INCR", "rooms") + encode("SUBSCRIBE", f"user:{i}") +
                                      encode(command, form.format(channel)))
            subscriber.read()  # so the gateway has read the whole pipeline
            began = time.monotonic()
            if publish(channel) != 1 and time.monotonic() - began >= 1:
                continue  # the machine has stalled for longer than a PUBLISH waits
            subscriber.socket.settimeout(10)
            self.assertEqual([subscriber.read() for _ in range(4)][-1][1][-1], b"first")

    def test_a_blocked_client_does_not_delay_publishers(self):
        subscriber, publisher = self.connect(self.near), self.connect(self.near)
        subscriber.socket.sendall(encode("PING") + encode("BLPOP", "gate", 0) + encode("SUBSCRIBE", "later"))
        subscriber.read()
        self.assertEqual(publisher("PUBLISH", "later", "early"), 0)
        publisher("RPUSH", "gate", "open")
        subscriber.read()
        self.assertEqual(publisher("PUBLISH", "later", "late"), 1)
        self.assertEqual([subscriber.read()[-1], subscriber.read()[-1]], [1, b"late"])

    def test_only_committed_transactions_publish(self):
        subscriber, client = self.subscribe(self.far, "atomic"), self.connect(self.near)
        client("WATCH", "guard")
        self.connect(self.far)("SET", "guard", 1)
        self.assertIsNone(client.pipeline([("MULTI",), ("PUBLISH", "atomic", "aborted"), ("EXEC",)])[-1])
        client.pipeline([("MULTI",), *(("INCR", i) for i in range(20)), ("PUBLISH", "atomic", "multi"), ("EXEC",)])
        client("EVAL", "redis.call('incr', 'guard') redis.call('publish', 'atomic', 'script')", 0)
        self.assertEqual([subscriber.read()[2], subscriber.read()[2]], [b"multi", b"script"])

    def test_a_subscription_gets_the_messages_between_its_confirmations(self):
        subscriber, publisher = self.connect(self.enterContext(Gateway(self.cluster))), self.connect(self.near)
        stalled = False

        def change(command, count):
            nonlocal stalled
            started = time.monotonic()
            self.assertEqual(subscriber(command, "edge"), [command, b"edge", count])
            stalled |= time.monotonic() - started >= PUBSUB_WAIT_S

        change(b"ssubscribe", 1)  # keeps the watch open
        for i, prefix in enumerate((b"", b"p") * 40):
            if i < 40:
                publisher("PUBLISH", "edge", "before")
            else:  # about half of these need two-phase commit
                publisher.pipeline([("MULTI",), ("PUBLISH", "edge", "before"), ("SET", f"edge:{i}", 1), ("EXEC",)])
            change(prefix + b"subscribe", 1)
            publisher("PUBLISH", "edge", "during")
            payload = subscriber.read()[-1]
            if stalled and payload == b"before":  # to the gateway, a stall looks like a failover
                payload = subscriber.read()[-1]
            self.assertEqual(payload, b"during")
            change(prefix + b"unsubscribe", 0)

    def test_counts_include_other_gateways(self):
        client = self.connect(self.near)
        self.subscribe(self.near, "count")
        self.subscribe(self.near, "cou*", "psubscribe")
        leaving = self.subscribe(self.far, "count")
        with Gateway(self.cluster) as third:
            self.await_count(self.connect(third), "count", 2)
            self.subscribe(third, "count")
            self.subscribe(third, "count:third")
            self.subscribe(third, "cou*", "psubscribe")
            wait_until(lambda: client("PUBLISH", "count", "") == 5, "all receivers are counted")
            wait_until(lambda: client("PUBSUB", "NUMPAT") == 1, "the pattern counts once")
            self.await_count(client, "count:third", 1)
            self.assertCountEqual(client("PUBSUB", "CHANNELS", "count*"), [b"count", b"count:third"])
            leaving.close()
            self.await_count(client, "count", 2)

    def test_many_subscriptions(self):
        subscriber, client = self.connect(self.far), self.connect(self.near)
        names = [b"task:%d" % i for i in range(10000)]
        subscriber.socket.sendall(encode("SUBSCRIBE", *names[:-9000]) + b"".join(encode("SUBSCRIBE", name) for name in names[-9000:]))
        self.assertEqual([subscriber.read()[1] for _ in names], names)
        wait_until(lambda: len(client("PUBSUB", "CHANNELS", "task:*")) == len(names), "all channels are listed")
        self.assertEqual(client("PUBLISH", names[77], "done"), 1)
        self.assertEqual(subscriber.read(), [b"message", names[77], b"done"])
        subscriber.send("UNSUBSCRIBE")
        self.assertCountEqual([subscriber.read()[1] for _ in names], names)
        wait_until(lambda: client("PUBSUB", "CHANNELS", "task:*") == [], "no channel is listed")

    def test_oversized_input_changes_nothing(self):
        client = self.connect(self.near)
        too_long = Error("ERR a channel name or pattern must not exceed 4000 bytes")
        self.assertEqual(client("SUBSCRIBE", "short", "x" * 4001), too_long)
        self.assertEqual(client("PUBLISH", "x" * 4001, ""), too_long)
        self.assertEqual(client("PUBLISH", "short", "x" * 8000001), Error("ERR a message must not exceed 8000000 bytes"))
        self.assertEqual(client("PUBLISH", "short", ""), 0)

    def test_a_slow_subscriber_is_disconnected(self):
        slow, fast, client = self.subscribe(self.far, "flood"), self.subscribe(self.far, "flood"), self.connect(self.far)
        slow.pipeline([("PSUBSCRIBE", "flood" + "*" * i) for i in range(64)])
        for _ in range(8):
            client("PUBLISH", "flood", b"x" * 2**17)
            self.assertEqual(len(fast.read()[2]), 2**17)
        self.await_count(client, "flood", 1)
        self.far.await_log("slow_reader")

    def test_a_restore_delivers_nothing_again(self):
        subscriber, client = self.subscribe(self.far, "restored"), self.connect(self.near)
        backup = os.path.join(self.cluster.work, "backup")
        client("PUBLISH", "restored", 1)
        self.cluster.must("backup", backup)
        client("PUBLISH", "restored", 2)
        self.cluster.must("restore", backup, "--overwrite", "--prefix=redis:{channels}:")
        client("PUBLISH", "restored", 3)
        self.assertEqual([subscriber.read()[2] for _ in range(3)], [b"1", b"2", b"3"])


if __name__ == "__main__":
    unittest.main()
