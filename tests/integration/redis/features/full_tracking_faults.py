"""CLIENT TRACKING through faults and restores, and with many keys."""
import signal
import tempfile
import unittest

from differential import caching
from processes import freeze
from redis_gateway import Gateway
from server_checks import info
from tracking_case import EVERYTHING, TrackingCase, invalidation


class Faults(TrackingCase):
    def test_other_gateways_invalidate_through_faults(self):
        client, writer = self.track("OPTIN"), self.connect(self.far)
        for value, fault in enumerate((list, lambda: self.cluster.migrate(0), lambda: self.cluster.migrate(1),
                                       lambda: self.cluster.kill_leader(1), lambda: self.cluster.kill_leader(2))):
            received = caching.exchange(client, [("CLIENT", "CACHING", "YES"), ("MULTI",), ("PTTL", "f"), ("GET", "f"), ("EXEC",)])
            fault()
            writer("SET", "f", value)
            self.assertIn(received[5] if received[5:] else client.read(), (invalidation("f"), EVERYTHING))

    def test_an_unreachable_cluster_invalidates_everything(self):
        gateway = self.enterContext(Gateway(self.cluster))
        client, broadcaster = self.track(server=gateway), self.track("BCAST", "PREFIX", "cut", server=gateway)
        client("GET", "cut")
        replicas = [self.cluster.server(group, number).process for group in (1, 2) for number in (1, 2, 3)]
        try:
            for process in replicas:
                freeze(process)
            self.assertEqual([client.read(), broadcaster.read(), broadcaster.read()], [EVERYTHING] * 3)
        finally:
            for process in replicas:
                process.send_signal(signal.SIGCONT)
        self.assertIsNone(client("GET", "cut"))
        self.connect(self.far)("SET", "cut", 1)
        self.assertIn(client.read(), (invalidation("cut"), EVERYTHING))

    def test_lost_changes_invalidate_everything(self):
        """The gateway is stopped during the outage, so only the watch can report the gap."""
        gateway = self.enterContext(Gateway(self.cluster))
        client, members = self.track(server=gateway), [(group, number) for group in (1, 2) for number in (1, 2, 3)]
        client("GET", "lost")
        freeze(gateway.process)
        try:
            for key in ("lost", "later"):
                for group, number in members:
                    self.cluster.server(group, number).stop()
                for member in members:
                    self.cluster.server(*member).start()
                self.cluster.leader(1)
                self.cluster.leader(2)
                self.assertEqual(self.connect(self.far)("SET", key, 1), "OK")
        finally:
            gateway.process.send_signal(signal.SIGCONT)
        self.assertEqual(client.read(), EVERYTHING)

    def test_restore(self):
        directory, writer = self.enterContext(tempfile.TemporaryDirectory()), self.connect(self.far)
        writer("SET", "restored", "old")
        self.cluster.must("backup", directory)
        writer("SET", "restored", "new")
        client = self.track()
        self.assertEqual(client("GET", "restored"), b"new")
        self.cluster.must("restore", directory, "--overwrite", "--prefix=redis:0:restored")
        self.assertEqual([client.read(), client("GET", "restored")], [invalidation("restored"), b"old"])

    def test_many_keys_fit_into_a_small_gateway(self):
        gateway = self.enterContext(Gateway(self.cluster, "--memory=256MiB"))
        client = self.track(server=gateway)
        for part in range(100):
            self.assertEqual(client("EXISTS", *(f"many:{part}:{number}" for number in range(1000))), 0)
        self.assertEqual(info(self.connect(gateway), "stats")["tracking_total_keys"], "100000")
        self.connect(self.far)("SET", "many:0:0", 1)
        self.assertEqual(client.read(), invalidation("many:0:0"))


if __name__ == "__main__":
    unittest.main()
