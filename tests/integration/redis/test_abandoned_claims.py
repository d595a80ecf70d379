"""A transaction that fails, or whose gateway dies, leaves its claims on the keys."""
import re
import struct
import unittest

from cluster import Cluster, wait_until
from page_rows import MeteredGateway
from redis_gateway import BIN_DIR, Gateway

CLAIM = struct.pack("<QI", 1, 10_000)  # the lowest ticket, and the longest duration in milliseconds


class AbandonedClaims(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(Cluster(BIN_DIR))

    def create_with_claim(self, command, key, value):
        with Gateway(self.cluster) as gateway, gateway.client() as client:
            self.assertEqual(client(command, key, value), 1)
        self.cluster.ctl_as_gateway("append", "--hex", f"redis:0:{key}".encode().hex(), CLAIM.hex()).check_returncode()

    def test_claim_that_outlasts_the_timeout_does_not_fail_a_write(self):
        self.create_with_claim("INCRBY", "counter", 1)
        with Gateway(self.cluster, "--timeout=9500ms") as gateway, gateway.client() as client:
            self.assertEqual(client("INCR", "counter"), 2)

    def test_wait_does_not_restart_after_a_client_gives_up(self):
        self.create_with_claim("RPUSH", "jobs", "job")
        with MeteredGateway(self.cluster, "--sweep-interval=24h") as gateway, gateway.client() as other:
            with gateway.client() as impatient:
                impatient.send("BRPOP", "jobs", 2)
                wait_until(lambda: gateway.metric("row_read_total") > 5, "the gateway polls the claim")
                wait_until(lambda: re.search(rb"idle=[1-9].*cmd=brpop", other("CLIENT", "LIST")), "the client has waited")
            self.assertEqual(other("RPOP", "jobs"), b"job")
            self.assertEqual(gateway.metric("retry_total"), 1)  # each wait for a claim ends with a retry


if __name__ == "__main__":
    unittest.main()
