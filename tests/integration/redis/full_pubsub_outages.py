"""Pub/sub when a gateway or all replicas stop."""
import json
import signal
import unittest

from cluster import wait_until
from processes import freeze
from redis_gateway import Gateway
from two_gateways import TwoGatewaysTest


class Outages(TwoGatewaysTest):
    def test_only_a_killed_gateways_subscribers_expire(self):
        client = self.connect(self.near)
        self.subscribe(self.far, "alive")
        with Gateway(self.cluster) as killed:
            self.subscribe(killed, "dead")
            self.await_count(client, "dead", 1)
        self.await_count(client, "dead", 0)
        self.await_count(client, "alive", 1)

    def test_lost_messages_close_the_connection(self):
        with Gateway(self.cluster) as paused:
            subscriber, client = self.subscribe(paused, "lost"), self.connect(self.near)
            listener = self.subscribe(paused, "__keyevent@0__:expired")
            freeze(paused.process)
            self.restart_replicas()
            client("PUBLISH", "lost", "missed")
            wait_until(self.all_have_applied, "no replica can apply the message after its restart, and deliver it")
            self.restart_replicas()
            paused.process.send_signal(signal.SIGCONT)
            self.assertRaises(ConnectionError, subscriber.read)
            self.assertRaises(ConnectionError, listener.read)

    def all_have_applied(self):
        groups = json.loads(self.cluster.ctl("status", "--json").stdout)["groups"]
        return all(len({replica.get("applied") for replica in group["replicas"]}) == 1 for group in groups)

    def restart_replicas(self):
        """A clean stop saves the applied state, so the restart discards the history of changes."""
        servers = self.cluster.data_servers()
        for server in servers:
            server.process.terminate()
        for server in servers:
            server.process.wait()
        for server in servers:
            server.start()


if __name__ == "__main__":
    unittest.main()
