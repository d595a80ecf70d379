"""Consumer groups on two gateways: blocked consumers, and costs. test_streams.py compares the replies with Redis's."""
import unittest

from cluster import wait_until
from group_workers import GroupWorkers
from two_gateways import TwoGatewaysTest


def ids_of(reply):
    return [int(entry[0].split(b"-")[0]) for entry in reply[0][1]]


class ConsumerGroups(TwoGatewaysTest):
    def setUp(self):
        wait_until(lambda: self.blocked_count(self.near) + self.blocked_count(self.far) == 0, "the last test's clients have left")
        self.local, self.remote = self.connect(self.near), self.connect(self.far)
        self.create()

    def create(self):
        self.assertEqual(self.local.pipeline([("DEL", "s"), ("XGROUP", "CREATE", "s", "g", 0, "MKSTREAM")])[1], "OK")

    def add(self, client, ids):
        replies = client.pipeline([("MULTI",), *(("XADD", "s", number, "f", "v") for number in ids), ("EXEC",)])
        self.assertEqual(replies[-1], [b"%d-0" % number for number in ids])

    def wait(self, consumer, server=None, group="g", keys=("s",)):
        return self.block(server or self.near, "XREADGROUP", "GROUP", group, consumer, "COUNT", 1, "BLOCK", 0,
                          "STREAMS", *keys, *">" * len(keys))

    def crowd(self, groups):
        """Each consumer also waits for a key of its own, so waking it costs a read."""
        self.local.pipeline([("XGROUP", "CREATE", key, group, 0, "MKSTREAM")
                             for n, group in enumerate(groups) for key in ("s", f"{{s}}{n}")])
        clients = [self.wait(n, group=group, keys=(f"{{s}}{n}", "s")) for n, group in enumerate(groups)]
        self.local("XLEN", "s")  # runs after the checks that follow the opening of the watches
        return clients

    def test_an_entry_wakes_only_the_longest_waiting_consumers(self):
        clients = self.crowd("g" * 60)
        before = self.near.metric("row_read_total")
        for n, client in enumerate(clients[:10], 1):
            self.add((self.local, self.remote)[n % 2], [n])
            self.assertEqual(ids_of(client.read()), [n])
        self.assertLess(self.near.metric("row_read_total") - before, 200)

        before = self.near.metric("transaction_total")
        self.add(self.remote, range(11, 61))
        self.assertEqual([ids_of(client.read()) for client in clients[10:]], [[n] for n in range(11, 61)])
        self.assertLess(self.near.metric("transaction_total") - before, 10)

    def test_deliveries_and_acknowledgements_wake_no_other_group(self):
        self.add(self.local, range(1, 41))
        self.local.pipeline([("XGROUP", "CREATE", "s", n, "$") for n in range(10)])
        clients = self.crowd(range(10))
        before = self.near.metric("row_read_total")
        for n in range(1, 41):
            self.remote("XREADGROUP", "GROUP", "g", "c", "COUNT", 1, "STREAMS", "s", ">")
            self.assertEqual(self.remote("XACK", "s", "g", n), 1)
        self.add(self.remote, [41])
        self.assertEqual([ids_of(client.read()) for client in clients], [[41]] * 10)
        self.assertLess(self.near.metric("row_read_total") - before, 100)

    def test_gateways_share_the_entries_and_a_client_that_left_takes_none(self):
        gone = self.wait("gone")
        clients = [self.wait(n, server) for n, server in enumerate((self.near, self.far) * 2)]
        gone.close()
        wait_until(lambda: self.blocked_count(self.near) == 2, "the gateway has noticed the disconnection")
        self.add(self.local, range(1, 6))
        self.assertEqual(sorted(ids_of(client.read()) for client in clients), [[1], [2], [3], [4]])
        self.assertEqual(self.local("XPENDING", "s", "g")[3], [[b"%d" % n, b"1"] for n in range(4)])

    def test_removing_the_stream_or_the_group_unblocks_all(self):
        for command in ("DEL s", "SET s text", "RENAME s t", "PEXPIRE s 50", "FLUSHDB", "XGROUP DESTROY s g"):
            with self.subTest(command):
                self.create()
                self.local("XGROUP", "CREATE", "s", "other", 0)
                clients = [self.wait("c", server) for server in (self.near, self.far) * 2]
                self.local("XGROUP", "CREATECONSUMER", "s", "g", "c")  # a line's first change always wakes it
                self.local(*command.split())
                for client in clients:
                    self.assertRegex(client.read().text, "^NOGROUP" if "DESTROY" in command else "^UNBLOCKED")

    def test_moving_the_group_back_serves_blocked_consumers(self):
        for commands in (["XGROUP SETID s g 0"], ["RENAME copy s", *(f"XGROUP CREATECONSUMER s g {n}" for n in range(9))]):
            self.create()
            self.add(self.local, [1, 2])
            self.local.pipeline([("COPY", "s", "copy", "REPLACE"), ("XGROUP", "SETID", "s", "g", "$")])
            clients = [self.wait("c", server) for server in (self.near, self.far)]
            self.local("XGROUP", "CREATECONSUMER", "s", "g", "c")
            self.local.pipeline([command.split() for command in ("MULTI", *commands, "EXEC")])
            self.assertEqual(sorted(ids_of(client.read()) for client in clients), [[1], [2]])

    def test_idle_consumers_write_nothing(self):
        def writes(command):
            self.remote("WATCH", "s")
            self.assertIsInstance(self.local(*command.split()), list | int | None)
            return self.remote.pipeline([("MULTI",), ("EXEC",)])[1] is None

        self.add(self.local, [1])
        self.assertTrue(writes("XREADGROUP GROUP g busy STREAMS s >"))
        for command in ("XREADGROUP GROUP g c STREAMS s >", "XREADGROUP GROUP g c BLOCK 5 STREAMS s >", "XACK s g 2",
                        "XAUTOCLAIM s g c 9999999 0", "XCLAIM s g c 9999999 1", "XGROUP CREATECONSUMER s g busy"):
            self.assertFalse(writes(command), command)
        self.assertLess(sum(writes("XREADGROUP GROUP g c STREAMS s 0") for _ in range(20)), 5)

    def test_commands_read_few_pages_of_a_large_group(self):
        self.add(self.local, range(1, 30_001))
        plain_bytes = self.local("MEMORY", "USAGE", "s")
        fill = "for i = 1, 1000 do redis.call('XREADGROUP', 'GROUP', 'g', i, 'COUNT', 30, 'STREAMS', 's', '>') end"
        self.assertIsNone(self.local("EVAL", fill, 1, "s"))
        self.assertGreater(self.local("MEMORY", "USAGE", "s") - plain_bytes, 30_000 * 32)
        for command in ("XINFO GROUPS s", "XACK s g 15000", "XPENDING s g - + 10 700", "XREADGROUP GROUP g 300 STREAMS s 0",
                        "XCLAIM s g 5 0 20000", "XAUTOCLAIM s g 6 0 25000 COUNT 5", "XGROUP DELCONSUMER s g 900"):
            before = self.far.metric("row_read_total")
            self.assertIsInstance(self.remote(*command.split()), list | int)
            self.assertLess(self.far.metric("row_read_total") - before, 40, command)  # of about 500

    def test_workers_lose_nothing_when_servers_are_killed(self):
        def restart_gateway():
            self.far.kill()
            self.far.start()

        GroupWorkers(lambda number: (self.near, self.far)[number % 2].client(), 6000).run(
            [lambda: self.cluster.kill_leader(1), restart_gateway, lambda: self.cluster.kill_leader(2)])


if __name__ == "__main__":
    unittest.main()
