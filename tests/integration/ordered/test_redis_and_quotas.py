"""The Redis gateway and storage quotas on ranges that split, move and merge."""
import unittest

import ordered
from cluster import wait_until
from page_rows import MeteredGateway
from two_groups import TwoGroups


class Ranges(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(TwoGroups())

    def test_redis_keeps_counts_values_and_messages(self):
        gateway = self.enterContext(MeteredGateway(self.cluster))
        client, subscriber = self.enterContext(gateway.client()), self.enterContext(gateway.client())
        self.assertEqual(client("DBSIZE"), 0)
        ordered.add(self.cluster, "redis:")
        subscriber("PSUBSCRIBE", "news*")
        self.assertEqual(client("RPUSH", "list", *range(5000)), 5000)
        count = 0
        with ordered.Churn(self.cluster, ["redis:0:3", "redis:0:6", "redis:0:list\0", "redis:{"]) as churn:
            while not churn.has_done(4):
                count += 1
                self.assertEqual(client("MSET", f"{count % 10}:{count}", "", f"z{count}", ""), "OK")
                self.assertEqual(client("DBSIZE"), 1 + 2 * count)
                self.assertEqual(client("LSET", "list", count % 5000, count % 5000), "OK")
                client("PUBLISH", f"news{count % 7}", count)
                self.assertEqual(subscriber.read()[-1], b"%d" % count)
        self.assertEqual(len(client("KEYS", "*")), 1 + 2 * count)
        self.assertEqual(client("LRANGE", "list", 0, -1), [b"%d" % number for number in range(5000)])

    def test_quota_counts_both_kinds_of_keys(self):
        ordered.add(self.cluster, "q/o")
        keys = [f"q/{kind}{number}" for kind in "hoz" for number in range(6)]
        for key in keys:
            ordered.ctl(self.cluster, "put", key, "x" * 96)
        for bound in ("q/o4", "q/o2"):
            ordered.split(self.cluster, bound)
        ordered.move(self.cluster, "q/o2")
        for prefix in ("q/", "q/o3"):
            ordered.ctl(self.cluster, "quota", "set", f"--prefix={prefix}", "--bytes=1MiB")

        def used():
            return sorted(quota.get("bytes_used") or 0 for quota in ordered.ctl(self.cluster, "quota", "list")["quotas"])
        wait_until(lambda: used() == [100, 100 * len(keys)], "the quotas have counted each row once")


if __name__ == "__main__":
    unittest.main()
