"""Exports of a value that exceeds the gateway's memory, during faults, and for other servers."""
import random
import socket
import unittest

from exports import ExportTest
from page_rows import await_value, list_rows


def elements(number):
    rng = random.Random(number)
    return [rng.randbytes(1000) for _ in range(1000)]


class ExportFaults(ExportTest):
    GATEWAY_FLAGS = ("--memory=96MiB",)

    def begin(self, megabytes):
        """The export stalls inside the list, because it exceeds the sockets' buffers."""
        for number in range(megabytes):
            self.write(("RPUSH", "list", *elements(number)))
        self.write(("SET", "z", "old"))
        exporter = self.enterContext(self.gateway.client())
        exporter.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 20)
        self.path.write_bytes(exporter("REPLCONF", "export", "auto", "prefix", ""))
        return exporter

    def finish(self, exporter):
        with self.path.open("ab") as file:
            while isinstance(reply := exporter.read(), bytes):
                file.write(reply)
        return reply

    def test_the_snapshot_outlasts_the_sweeper_and_a_failover(self):
        exporter = self.begin(60)
        self.assertRegex(self.client("LRANGE", "list", 0, -1).text, "^OOM")
        self.write(("DEL", "list"), ("MSET", "y", "new", "z", "new"))
        await_value(lambda: len(list_rows(self.cluster, "redis:0:list")), 0, 1)
        leader = self.cluster.leader()
        self.cluster.kill(leader)
        self.addCleanup(self.cluster.start_replica, leader)
        self.assertEqual(self.finish(exporter), 2)
        redis = self.load()
        self.assertEqual(redis("MGET", "y", "z"), [None, b"old"])
        for number in range(60):
            self.assertTrue(redis("LPOP", "list", 1000) == elements(number), number)

    def test_large_elements_are_read_a_few_at_a_time(self):
        for _ in range(24):
            self.write(("RPUSH", "list", b"x" * 2_000_000))
            self.write(("XADD", "stream", "*", "a", b"x" * 2_000_000))
        self.export()
        self.assertEqual(self.load().pipeline([("LLEN", "list"), ("XLEN", "stream")]), [24, 24])

    def test_a_lost_snapshot_is_an_error(self):
        exporter = self.begin(20)
        for number in (1, 2, 3):
            self.cluster.server(1, number).stop()  # after a crash, the replay of the log would pin the view again
            self.cluster.start_replica(number)
        self.assertRegex(self.finish(exporter).text, "^TRYAGAIN the cluster lost the snapshot")

    def test_other_servers_load_their_formats(self):
        self.write(("HSET", "h", *range(6000)), ("HEXPIRE", "h", 9999, "FIELDS", 2, 0, 4000), ("HPEXPIRE", "h", 1, "FIELDS", 1, 2))
        reads = [("HLEN", "h"), ("HPEXPIRETIME", "h", "FIELDS", 4, 0, 2, 4, 4000)]
        for name, version in (("auto", "7.4"), ("valkey-9", "valkey")):
            self.export(f"--format={name}")
            self.assertEqual(self.load(version).pipeline(reads), self.client.pipeline(reads))
        self.export("--format=no-field-ttls")
        self.assertEqual(self.load("valkey")("HLEN", "h"), 2999)


if __name__ == "__main__":
    unittest.main()
