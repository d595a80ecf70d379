"""Which commands share a transaction, and what waiting commands cost."""
import signal
import time
import unittest

from cluster import Cluster, wait_until
from page_rows import MeteredGateway
from processes import freeze
from redis_gateway import BIN_DIR
from test_transactions import mset, names

CLIENTS = 20
REVIEW_S = 0.01  # half of the scheduler's period, because its timer is coarse


class Batching(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(Cluster(BIN_DIR))

    def setUp(self):
        self.gateway = self.enterContext(MeteredGateway(self.cluster, "--sweep-interval=24h"))
        self.other, *self.clients = (self.enterContext(self.gateway.client()) for _ in range(1 + CLIENTS))
        for client in self.clients:
            client("MGET", *names("warm", 30))  # the gateway combines few commands of a user that was idle

    def run_together(self, commands):
        freeze(self.gateway.process)
        for client, command in zip(self.clients, commands, strict=True):
            client.send(*command)
        self.gateway.process.send_signal(signal.SIGCONT)
        return [client.read() for client in self.clients]

    def test_msets_share_small_transactions(self):
        for width in (10, 220):
            keys = [names(f"shared{number}", width) for number in range(CLIENTS)]
            before = self.gateway.metric("cluster_write_total")
            self.assertEqual(self.run_together([mset(own, width) for own in keys]), ["OK"] * CLIENTS)
            self.assertLess(self.gateway.metric("cluster_write_total") - before, CLIENTS / 2)
            self.assertEqual({value for own in keys for value in self.other("MGET", *own)}, {b"%d" % width})
        self.assertEqual(self.gateway.metric("large_commit_total"), 0)

    def test_refused_mset_writes_nothing_and_fails_no_other(self):
        keys = names("beside", CLIENTS)
        commands = [mset([key, key + "b"], 1) for key in keys]
        commands[7] += ["k" * 5000, 1]
        replies = self.run_together(commands)
        self.assertIn("key is too long", replies.pop(7).text)
        self.assertEqual(set(replies), {"OK"})
        self.assertEqual(self.other("MGET", *keys), [None if number == 7 else b"1" for number in range(CLIENTS)])

    def test_held_command_runs_although_no_other_client_returns(self):
        for command in (["GET", "held"], ["SET", "held", 1], mset(names("held", 2), 1)):
            with self.cluster.stopped_group():
                for client in self.clients:
                    client.send(*command)
                self.other("PING")
            [reply] = {client.read() for client in self.clients}
            self.assertEqual(self.other(*command), reply)

    def test_other_commands_do_not_check_the_waiting_ones(self):
        with self.cluster.stopped_group():
            for client in self.clients:
                client.send("INCR", "awaited")
                self.other("PING")
            wait_until(lambda: self.gateway.metric("postponed_total") > 0, "commands wait for the first one")
            began, before = time.monotonic(), self.gateway.metric("postponed_total")
            for _ in range(200):
                self.other("PING")
            reviews = (self.gateway.metric("postponed_total") - before) / CLIENTS
            self.assertLess(reviews, 3 + (time.monotonic() - began) / REVIEW_S)
        self.assertEqual(sorted(client.read() for client in self.clients), list(range(1, CLIENTS + 1)))


if __name__ == "__main__":
    unittest.main()
