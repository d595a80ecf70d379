"""Subscribers and caches learn of an expiry without a sweep, even if the key's row lives much longer."""
import time
import unittest

from page_rows import MeteredGateway
from redis_gateway import Gateway
from secured_cluster import SecuredCluster
from waiting import eventually

GRANTS = {"owner": "readwrite redis:0:", "shop": "readwrite redis:0:shop:", "viewer": "read redis:0:"}


def setUpModule():
    global cluster, replica, tokens
    cluster = unittest.enterModuleContext(SecuredCluster(authorization=True))
    replica = cluster.server(1)
    tokens = cluster.add_users(GRANTS)


def put_row(key, value, flags=""):
    cluster.ctl_as_gateway(f"put --hex {flags} {f'redis:0:{key}'.encode().hex()} {value.hex()}")


def put_setting(value):
    put_row("\0\2notify-keyspace-events", value)


def put_late_head(key, is_held=False):
    """As a restore or an import leaves it."""
    put_row(key, (b"\x19" if is_held else b"\x11") + int(time.time() * 1000).to_bytes(8, "little") + b"\x011", "--ttl=1h")


class LateExpiry(unittest.TestCase):
    def setUp(self):
        put_setting(b"Exh")
        self.gateway = self.enterContext(MeteredGateway(cluster, "--sweep-interval=24h"))

    def connect(self, user, gateway=None):
        client = self.enterContext((gateway or self.gateway).client(timeout=40))
        self.assertEqual(client("AUTH", tokens[user]), "OK")
        return client

    def subscribe(self, user, event="expired"):
        client = self.connect(user)
        self.assertEqual(client("SUBSCRIBE", f"__keyevent@0__:{event}")[2], 1)
        return client

    def test_one_scan_finds_older_keys_and_the_watch_finds_newer_ones(self):
        put_late_head("older")
        subscriber = self.subscribe("owner")
        self.assertEqual(subscriber.read()[2], b"older")
        put_late_head("newer")
        self.assertEqual(subscriber.read()[2], b"newer")

    def test_a_prefix_user_releases_the_keys_of_a_finished_import(self):
        put_setting(b"Exh=")
        put_late_head("shop:older", is_held=True)
        subscriber = self.subscribe("shop")
        put_late_head("shop:newer")
        self.assertCountEqual([subscriber.read()[2] for _ in range(2)], [b"shop:older", b"shop:newer"])

    def test_a_reader_gets_the_field_expiry_of_a_gateway_that_has_exited(self):
        subscriber = self.subscribe("viewer", "hexpired")
        self.connect("shop")
        with Gateway(cluster) as writer:
            self.connect("shop", writer).pipeline([("HSET", "shop:h", "a", 1, "b", 2), ("HPEXPIRE", "shop:h", 500, "FIELDS", 1, "a")])
        self.assertEqual(subscriber.read()[2], b"shop:h")

    def test_a_broadcast_reports_a_key_that_an_import_still_needs(self):
        put_late_head("shop:held", is_held=True)
        self.addCleanup(cluster.ctl_as_gateway, "delete redis:0:shop:held")
        cache = self.connect("shop")
        cache.pipeline([("HELLO", 3), ("CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", "shop:held")])
        self.assertEqual(cache.read(), (">", [b"invalidate", [b"shop:held"]]))
        cluster.ctl("ttl redis:0:shop:held")

    def test_an_outage_causes_another_scan(self):
        cache = self.connect("viewer")
        cache.pipeline([("HELLO", 3), ("CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", "none")])
        eventually(lambda: self.gateway.metric("sweep_scanned_rows_total") > 0)
        replica.kill()
        self.assertEqual(cache.read(), (">", [b"invalidate", None]))
        scanned = self.gateway.metric("sweep_scanned_rows_total")
        replica.start()
        eventually(lambda: self.gateway.metric("sweep_scanned_rows_total") > scanned)


if __name__ == "__main__":
    unittest.main()
