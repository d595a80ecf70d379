"""A test case with two gateways, `near` and `far`, on one cluster."""
import unittest

from cluster import wait_until
from page_rows import MeteredGateway
from server_checks import info
from two_groups import TwoGroups


class TwoGatewaysTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(TwoGroups(shards=2))
        cls.near = cls.enterClassContext(MeteredGateway(cls.cluster))
        cls.far = cls.enterClassContext(MeteredGateway(cls.cluster))

    def connect(self, server):
        return self.enterContext(server.client())

    def subscribe(self, server, name, command="subscribe"):
        client = self.connect(server)
        self.assertEqual(client(command, name), [command.encode(), name.encode(), 1])
        return client

    def await_count(self, client, channel, count):
        wait_until(lambda: client("PUBSUB", "NUMSUB", channel)[1] == count, f"{channel} has {count} subscribers")

    def blocked_count(self, server):
        with server.client() as client:
            return int(info(client, "clients")["blocked_clients"])

    def block(self, server, *command):
        """Returns a new client, once it has blocked in the command."""
        client, before = self.connect(server), self.blocked_count(server)
        client.send(*command)
        wait_until(lambda: self.blocked_count(server) > before, "the client has blocked")
        return client
