"""A blocking pop whose client does not receive the reply loses no element, and one whose client does repeats none."""
import contextlib
import os
import signal
import socket
import struct
import time
import unittest
from pathlib import Path

from cluster import Cluster, wait_until
from page_rows import MeteredGateway, await_value
from processes import freeze
from redis_gateway import BIN_DIR, Gateway, encode

LIST = [b"a", b"b", b"c"]
SCORES = [b"a", b"-inf", b"b", b"0.10000000000000001", b"c", b"3"]


def reset(client):
    client.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    client.close()


class AbandonedPops(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        # A group of one replica keeps its leader while the tests pause it or block its syncs.
        cls.cluster = cluster = cls.enterClassContext(Cluster(BIN_DIR, groups=()))
        cls.stall_file = Path(cluster.work, "stall")
        [replica] = cluster.new_group(1)
        replica.environment = {"LD_PRELOAD": os.path.abspath(f"{BIN_DIR}/../tests/libstall-sync.so"), "STALL_SYNC_FILE": str(cls.stall_file)}
        replica.flags = ["--election-timeout=100ms", "--heartbeat=30ms"]  # shortens the wait after a restart
        replica.start()
        cluster.join(1)

    def start(self, *flags):
        self.gateway = self.enterContext(MeteredGateway(self.cluster, "--sweep-interval=24h", *flags))
        self.client = self.enterContext(self.gateway.client())
        self.fill()

    def fill(self):
        await_value(lambda: self.client.pipeline([("DEL", "list", "zset"), ("RPUSH", "list", *LIST), ("EXPIRE", "list", 5000),
                                                  ("ZADD", "zset", "-inf", "a", 0.1, "b", 3, "c")])[1:], [3, 1, 3])

    def contents(self):
        return self.client.pipeline([("LRANGE", "list", 0, -1), ("ZRANGE", "zset", 0, -1, "WITHSCORES")])

    def assert_unchanged(self):
        await_value(self.contents, [LIST, SCORES])
        self.assertEqual(round(self.client("TTL", "list"), -3), 5000)

    @contextlib.contextmanager
    def commit_in_flight(self, command):
        """Gives a client whose pop has read its key, but cannot commit because the replica cannot sync its log."""
        client = self.enterContext(self.gateway.client())
        before = self.gateway.metric("cluster_write_total")
        self.stall_file.touch()
        try:
            client.send(*command.split())
            wait_until(lambda: self.gateway.metric("cluster_write_total") > before, "the gateway commits the pop")
            yield client
        finally:
            self.stall_file.unlink()

    def await_returns(self, count):
        wait_until(lambda: self.gateway.metric("returned_pop_total") == count, "the elements are back")

    def await_settled(self, count):
        await_value(lambda: self.gateway.log().count("redis.commit_settled") >= count, True)

    def pause_gateway(self):
        freeze(self.gateway.process)

    def test_a_client_that_leaves_during_the_commit_loses_nothing(self):
        self.start()
        commands = ["BLPOP list 0", "BRPOP none list 0", "BLMPOP 0 1 list LEFT COUNT 2", "BLMPOP 0 1 list RIGHT COUNT 9",
                    "BZPOPMIN zset 0", "BZPOPMAX zset 0", "BZMPOP 0 1 zset MIN COUNT 9"]
        for number, command in enumerate(commands, 1):
            with self.subTest(command):
                with self.commit_in_flight(command) as client:
                    if number % 2:
                        client.close()
                    else:
                        reset(client)
                    self.assertEqual(self.client("PING"), "PONG")
                self.await_returns(number)
                self.assert_unchanged()

    def test_a_consumer_that_leaves_during_the_commit_takes_no_entries(self):
        self.start()
        keys = ("{s}1", "{s}2")
        self.client.pipeline([("XGROUP", "CREATE", key, "g", 0, "MKSTREAM") for key in keys])
        for number, option in enumerate(("", "NOACK"), 1):
            expected = [[key.encode(), [[self.client("XADD", key, number, "f", "v"), [b"f", b"v"]]]] for key in keys]
            with self.commit_in_flight(f"XREADGROUP GROUP g gone BLOCK 0 {option} STREAMS {' '.join(keys)} > >") as client:
                client.close()
            self.await_returns(number)
            self.assertEqual(self.client("XREADGROUP", "GROUP", "g", "next", "NOACK", "STREAMS", *keys, ">", ">"), expected)
            self.assertEqual(self.client("XINFO", "GROUPS", keys[1])[0][5::2], [0, b"%d-0" % number, number, 0])

    def abandon_read(self, other, commands):
        """Runs the commands between the commit of an abandoned NOACK read and its undo. The gateway then exits."""
        for _ in range(10):  # the gateway may be paused before it has sent the commit
            self.start("--stop-grace=60s")
            other.pipeline([("DEL", "s"), ("XADD", "s", 1, "f", "v"), ("XADD", "s", 2, "f", "v"), ("XGROUP", "CREATE", "s", "g", 0)])
            with self.commit_in_flight("XREADGROUP GROUP g gone COUNT 1 BLOCK 0 NOACK STREAMS s >") as client:
                reset(client)
                self.assertEqual(self.client("PING"), "PONG")
                self.pause_gateway()
            if any(other("XINFO", "GROUPS", "s")[0][7] == b"1-0" or time.sleep(0.05) for _ in range(40)):
                other.pipeline([command.split() for command in commands])
                self.gateway.process.send_signal(signal.SIGCONT)
                self.gateway.process.terminate()
                self.assertEqual(self.gateway.process.wait(90), 0)
                return
            self.gateway.kill()
        self.fail("the read never committed")

    def test_an_undo_respects_later_commands(self):
        other = self.enterContext(self.enterContext(Gateway(self.cluster)).client())
        for commands, last_id in (([], b"0-0"), (["XGROUP SETID s g 1"], b"1-0"), (["XGROUP DESTROY s g", "XGROUP CREATE s g 1"], b"1-0"),
                                  (["DEL s", "XGROUP CREATE s g 1 MKSTREAM"], b"1-0"), (["XREADGROUP GROUP g next STREAMS s >"], b"2-0")):
            with self.subTest(commands):
                self.abandon_read(other, commands)
                self.assertEqual(other("XINFO", "GROUPS", "s")[0][7], last_id)
                self.assertEqual("redis.pop_lost" in self.gateway.log(), last_id == b"2-0")

    def test_a_client_that_leaves_at_once_loses_nothing(self):
        self.start()
        with self.gateway.client() as client:
            client.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, 1)  # the request and the close arrive together
            client.send("BLPOP", "list", 0)
        wait_until(lambda: self.gateway.metric("clients") == 1 and self.gateway.metric("connections_total") == 3, "it has left")
        self.assert_unchanged()

    def test_the_next_blocked_client_gets_the_element(self):
        self.start()
        with self.commit_in_flight("BLMPOP 0 1 list LEFT COUNT 9") as client:
            client.close()
            self.client.send("BLPOP", "list", 60)
        self.assertEqual(self.client.read(), [b"list", b"a"])

    def test_a_commit_that_outlasts_the_timeout_loses_nothing(self):
        self.start("--timeout=2s")
        for command in ("BLPOP list 0", "BLMPOP 0 1 list LEFT COUNT 9"):
            number = self.gateway.log().count("redis.commit_settled") + 1
            with self.commit_in_flight(command) as client, self.cluster.stopped_group(), self.assertRaises(ConnectionError):
                self.fail(client.read())
            self.await_settled(number)
            self.assert_unchanged()

    def test_a_commit_that_was_lost_does_not_overwrite_a_later_write(self):
        self.start("--timeout=5s")
        self.assertEqual(self.client("RPUSH", "{tag}list", "a"), 1)
        popper, writer = (self.enterContext(self.gateway.client()) for _ in range(2))
        self.assertEqual([popper("PING"), writer("PING")], ["PONG"] * 2)
        reads, writes = (self.gateway.metric(name) for name in ("row_read_total", "cluster_write_total"))
        self.pause_gateway()  # both clients share a batch
        popper.send("BLPOP", "{tag}list", 0)
        writer.socket.sendall(encode("RPUSH", "{tag}list", "b") + encode("SET", "{tag}x", "old"))
        with self.cluster.stopped_group():
            self.gateway.process.send_signal(signal.SIGCONT)
            wait_until(lambda: self.gateway.metric("row_read_total") > reads, "the gateway reads the list")
            self.assertEqual(self.client("PING"), "PONG")
            self.pause_gateway()
        # The replica answers that read before this write, but dies before it sees the commit.
        self.cluster.ctl("put", "marker", "x").check_returncode()
        with self.cluster.stopped_group():
            self.gateway.process.send_signal(signal.SIGCONT)
            wait_until(lambda: self.gateway.metric("cluster_write_total") > writes, "the gateway commits the batch")
            self.assertRaises(ConnectionError, writer.read)
            self.pause_gateway()
            self.cluster.kill(1)
        self.cluster.start_replica(1)
        with Gateway(self.cluster) as other, other.client() as client:
            await_value(lambda: client("SET", "{tag}x", "new"), "OK")
            self.gateway.process.send_signal(signal.SIGCONT)
            self.await_settled(1)
            self.assertEqual(client("GET", "{tag}x"), b"new")
            self.assertEqual(client("LRANGE", "{tag}list", 0, -1), [b"a"])

    def test_a_graceful_shutdown_waits_for_the_elements(self):
        self.start("--stop-grace=60s")
        with self.commit_in_flight("BLPOP list 0") as client:
            client.close()
            self.gateway.process.terminate()
            wait_until(lambda: "redis.stopping" in self.gateway.log(), "the gateway is stopping")
        self.assertEqual(self.gateway.process.wait(90), 0)
        self.gateway.start()
        with self.gateway.client() as client:
            self.assertEqual(client("LRANGE", "list", 0, -1), LIST)

    def test_a_received_element_is_not_put_back(self):
        self.start()
        for element, half_closes, leave in zip(LIST, (True, False, False), (reset, reset, lambda client: client.close()), strict=True):
            client = self.gateway.client()
            client.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, half_closes)
            client.socket.sendall(encode("BLPOP", "list", 0))
            if half_closes:
                client.socket.shutdown(socket.SHUT_WR)
            self.assertEqual(client.read(), [b"list", element])
            leave(client)
        self.gateway.process.terminate()
        self.assertEqual(self.gateway.process.wait(90), 0)
        self.gateway.start()
        with self.gateway.client() as client:
            self.assertEqual(client("EXISTS", "list"), 0)


if __name__ == "__main__":
    unittest.main()
