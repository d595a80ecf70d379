"""The member list when gateways stop. Rewriting a gateway's row stands in for the passing of time."""
import struct
import unittest

from etcd_client import Etcd
from etcd_gateway import Gateway, gateways
from nodes import wait_for

DAY_S = 24 * 3600


class Members(unittest.TestCase):
    def row(self, gateway):
        rows = self.cluster.ctl("ls", "etcd:{@gateways}").stdout.split()
        return next((row.encode().hex() for row in rows if row.endswith(gateway.url)), None)

    def age_s(self, gateway):
        return struct.unpack("<Q", bytes.fromhex(self.cluster.ctl("get", "--hex", self.row(gateway)).stdout))[0] // 1000

    def pretend(self, gateway, ran_s, silent_s):
        self.cluster.ctl_as_gateway("put", "--hex", f"--ttl={DAY_S - silent_s}s", self.row(gateway),
                                    struct.pack("<Q", ran_s * 1000).hex()).check_returncode()

    def listed(self, gateway):
        with Etcd(gateway.address) as etcd:
            return {member.clientURLs[0] for member in etcd.MemberList(linearizable=True).members}

    def test_a_stopped_gateway_stays_until_a_new_address_replaces_it(self):
        self.cluster, [first, second] = self.enterContext(gateways(2))
        for gateway in first, second:
            wait_for(lambda gateway=gateway: self.row(gateway), "the gateway has joined")
            gateway.kill()
            self.assertGreater(int(self.cluster.ctl("ttl", "--hex", self.row(gateway)).stdout), (DAY_S - 3600) * 1000)
            self.pretend(gateway, ran_s=7200, silent_s=3600)
        first.start()
        wait_for(lambda: self.age_s(first) >= 10800, "a restart keeps the gateway's age")
        self.assertEqual(self.listed(first), {first.url, second.url})
        health = first.etcdctl("endpoint", "health", "--cluster", "--command-timeout=2s", check=False)
        self.assertIn(f"{second.url} is unhealthy", health.stderr)

        third = self.enterContext(Gateway(self.cluster))
        wait_for(lambda: self.row(third), "the new gateway has joined")
        self.assertEqual([self.listed(first), self.listed(third)], [{first.url, third.url}] * 2)
        second.start()
        wait_for(lambda: self.listed(third) == {first.url, second.url, third.url}, "the replaced gateway returns")


if __name__ == "__main__":
    unittest.main()
