"""Automatic compaction, and a keyspace that fills a gateway's memory."""
import json
import unittest

from etcd_client import prefix
from etcd_gateway import SmallCluster
from log_case import (
    COMPACTED,
    FULL,
    LONG,
    LogCase,
    alarms,
    error_of,
    fill,
    metric,
    page,
)
from nodes import wait_for

HEALTHY = (200, '{"health":"true","reason":""}')
ALARM = (503, '{"health":"false","reason":"ALARM NOSPACE"}')


class Retention(LogCase):
    def setUp(self):
        self.cluster = self.enterContext(SmallCluster())

    def test_history_is_compacted_before_a_put_is_refused(self):
        client = self.connect("--memory=64MiB")
        revisions = [client.Put(key=b"k" + LONG, value=b"%d" % i).header.revision for i in range(400)]
        self.assertEqual(revisions, list(range(2, 402)))
        self.assertEqual(error_of(client.Range, key=b"a", revision=2), COMPACTED)
        self.assertEqual(client.Range(key=b"k" + LONG, revision=390).kvs[0].value, b"388")
        self.assertEqual((page(client, "/health"), alarms(client)), (HEALTHY, []))

    def test_a_small_gateway_compacts_what_a_large_one_writes(self):
        large, small = self.connect(), self.connect("--memory=64MiB")
        for _ in range(100):
            large.Put(key=b"k" + LONG)
        wait_for(lambda: error_of(large.Range, key=b"a", revision=2) == COMPACTED, "the history is compacted")
        self.assertEqual((metric(large, "auto_compactions"), metric(small, "load")), (0, 1))

    def test_live_keys_raise_the_alarm_until_they_are_deleted(self):
        client = self.connect("--memory=64MiB")
        errors = (error_of(client.Put, key=b"k%03d" % i + LONG) for i in range(400))
        self.assertEqual(next(filter(None, errors)), FULL)
        self.assertEqual((page(client, "/health"), page(client, "/health?serializable=true"), alarms(client)), (ALARM, ALARM, [1]))
        self.assertEqual((page(client, "/health?exclude=NOSPACE"), page(client, "/readyz")), (HEALTHY, (200, "ok\n")))
        client.gateway.await_log("etcd.full keyspace=default .*memory")
        self.assertEqual(metric(client, "full_keyspaces"), 1)
        client.DeleteRange(**prefix(b"k00"))
        client.Put(key=b"a")
        self.assertEqual((page(client, "/health"), alarms(client)), (HEALTHY, []))
        wait_for(lambda: metric(client, "full_keyspaces") == 0, "the metric falls")

    def test_a_number_of_revisions_and_a_time_limit_the_history(self):
        client = self.connect()
        self.ctl("etcd", "create", "default", "--retention=10rev")
        last = [client.Put(key=b"k").header.revision for _ in range(11)][-1]
        wait_for(lambda: error_of(client.Range, key=b"k", revision=last - 11) == COMPACTED, "the count applies")
        self.assertEqual(error_of(client.Range, key=b"k", revision=last - 10), "")
        self.ctl("etcd", "create", "default", "--retention=1s")
        wait_for(lambda: error_of(client.Range, key=b"k", revision=last - 1) == COMPACTED, "the time applies")

    def test_a_long_retention_keeps_recent_history(self):
        client = self.connect()
        self.ctl("etcd", "create", "default", "--retention=1h")
        fill(client, b"k", 300)
        with client.Watch(create_request=prefix(b"k")) as watch:
            watch.receive()
            client.Put(key=b"k", lease=client.LeaseGrant(TTL=2).ID)
            self.assertEqual([len(watch.receive().events) for _ in range(2)], [1, 1])  # two ticks have passed
        self.assertEqual(client.Range(**prefix(b"k"), revision=2).count, 100)

    def test_an_invalid_retention_creates_nothing(self):
        for text in "12", "0rev", "-1rev", "500ms", "never", "99999999999999999999rev":
            done = self.cluster.ctl("etcd", "create", "x", f"--retention={text}")
            self.assertIn("invalid --retention", done.stderr)
        self.assertEqual(json.loads(self.ctl("etcd", "list", "--json"))["keyspaces"], [])


if __name__ == "__main__":
    unittest.main()
