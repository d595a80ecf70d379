"""Values of the maximum size cross slow links once, and cause no election."""
from __future__ import annotations

import json
import random
import shutil
from concurrent.futures import ThreadPoolExecutor

from fixture import CONTROLLERS, ClusterTest, Server, main, term, wait_for

VALUE = random.Random(1).randbytes(8 << 20)


class SlowLinks(ClusterTest):
    mbit_per_s, delay_s = 20, 0.1
    # Shorter than the transfer of one value, and long enough for a proxy on a busy machine.
    flags = ("--election-timeout=1s",)

    def setUp(self) -> None:
        super().setUp()
        self.start_group(CONTROLLERS, 1)

    def slow_down(self, servers: list[Server]) -> None:
        for server in servers:
            server.link.mbit_per_s, server.link.delay_s = self.mbit_per_s, self.delay_s
            server.link.inbound.byte_count = server.link.outbound.byte_count = 0

    def assert_copies(self, byte_count: int, copies: int) -> None:
        self.assertAlmostEqual(byte_count / len(VALUE), copies, delta=0.2)

    def test_put(self) -> None:
        group = self.start_group(1, 3, *self.flags)
        self.ctl("put", "small", "value")
        leader, first_term = self.leader(group), term(group)
        followers = [server for server in group if server is not leader]
        self.slow_down(group)
        with ThreadPoolExecutor(1) as pool:
            put = pool.submit(self.ctl, "put", "large", "-", stdin=VALUE)
            while not put.done():
                self.ctl("get", "small")
            put.result()
        self.assertEqual(term(group), first_term)
        self.assert_copies(leader.link.inbound.byte_count, 1)
        # A new client may try one follower first.
        self.assertLess(sum(server.link.inbound.byte_count for server in followers), 3.2 * len(VALUE))

    def test_reads(self) -> None:
        [server] = self.start_group(1, 1)
        self.ctl("put", "large", "-", stdin=VALUE)
        for command in ["get", "large"], ["export"]:
            self.slow_down([server])
            self.assertGreaterEqual(len(self.ctl(*command)), len(VALUE))
            self.assert_copies(server.link.outbound.byte_count, 1)

    def catch_up(self, by_snapshot: bool) -> None:
        group = self.start_group(1, 3, *self.flags, *(["--flush-log-size=1MiB"] if by_snapshot else []))
        leader = self.leader(group)
        follower = group[leader.id % 3]
        follower.kill()
        self.ctl("put", "large", "-", stdin=VALUE)
        if by_snapshot:
            shutil.rmtree(follower.data)
            wait_for(lambda: self.ctl("put", "filler", "-", stdin=bytes(1 << 17)) and "log.compact" in leader.log(),
                     "log compaction")
            self.mbit_per_s = min(self.mbit_per_s, 6)  # a chunk takes longer than an election timeout
        first_term, log_size = term(group), len(follower.log())
        self.slow_down([follower])
        follower.start()

        def has_caught_up() -> bool:
            return len({member["match"] for member in json.loads(self.ctl("member", "list", "1", "--json"))}) == 1

        wait_for(has_caught_up, "the follower")
        self.await_healthy(group)
        self.assertEqual(term(group), first_term)
        wait_for(lambda: ("snapshot.restored" in follower.log()) == by_snapshot, "the log to show how the follower caught up")
        self.assertEqual(follower.log()[log_size:].partition(f"leader={leader.id}")[2].count("role=candidate"), 0)
        self.assert_copies(follower.link.inbound.byte_count, 1)

    def test_catch_up(self) -> None:
        self.catch_up(by_snapshot=False)

    def test_snapshot(self) -> None:
        self.catch_up(by_snapshot=True)

    def test_migration(self) -> None:
        [source], destination = self.start_group(1, 1), self.start_group(2, 3, *self.flags)
        for shard, owner in enumerate(json.loads(self.ctl("query", "--json"))["owners"]):
            if owner != 1:
                self.ctl("move", "--wait", str(shard), "1")
        keys = ["a", "b", "c", "d"]
        for key in keys:
            self.ctl("put", key, "-", stdin=VALUE)
        first_term = term(destination)
        self.slow_down([source, *destination])
        self.ctl("leave", "--wait", "1")
        self.assertEqual(term(destination), first_term)
        self.assert_copies(source.link.outbound.byte_count, len(keys))
        for server in destination:
            server.link.mbit_per_s = float("inf")
        for key in keys:
            self.assertTrue(self.ctl("get", key).startswith(VALUE))


class FastEthernet(SlowLinks):
    mbit_per_s, delay_s = 100, 0
    flags = ("--election-timeout=500ms",)


class LongerThanKeepalive(SlowLinks):
    mbit_per_s = 4

    def test_sudden_slowdown(self) -> None:
        """Fast transfers first widen the flow-control window, so that the followers send no window updates."""
        group = self.start_group(1, 3, *self.flags, "--log-level=debug")
        leader = self.leader(group)
        followers = [server for server in group if server is not leader]
        for server in followers:
            server.link.delay_s = self.delay_s
        for _ in range(6):
            self.ctl("put", "large", "-", stdin=VALUE)
        self.slow_down(followers)
        log_size = len(leader.log())
        self.ctl("put", "large", "-", stdin=VALUE)
        self.assertNotIn("peer.stream_closed", leader.log()[log_size:])


if __name__ == "__main__":
    main()
