"""Gateways that take turns on a hot key depend neither on each other nor on the controllers."""
import contextlib
import signal
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import test_security as secured
from cluster import wait_until
from hot_queue import RUNNING, WAITING, HotQueueTest
from page_rows import MeteredGateway, await_value


@contextlib.contextmanager
def frozen(process):
    process.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        process.send_signal(signal.SIGCONT)


class HotKeyFaults(HotQueueTest):
    def test_turns_resume_after_each_fault_and_end_with_the_contention(self):
        cluster, gateways = self.cluster, self.gateways
        with self.load():
            self.await_grants(gateways)
            with frozen(gateways[0].process):
                self.await_grants(gateways[1:])
            with frozen(cluster.processes["c"]):
                self.await_jobs(gateways, 10)
            self.await_grants(gateways)
            cluster.processes["c"].kill()
            cluster.processes["c"].wait()
            self.await_jobs(gateways, 10)
            cluster.start("c", "shardctrler", "--id", "1", "--peers", f"1={cluster.controllers}")
            self.await_grants(gateways)
            cluster.kill_leader(2)
            self.await_grants(gateways)
            cluster.migrate(1)
            self.await_grants(gateways)

        def needs_no_grant():
            before = self.total("grant_total")
            for _ in range(10):
                client("LPUSH", WAITING, "alone")
            return self.total("grant_total") == before

        with gateways[0].client() as client:
            wait_until(needs_no_grant, "the key has cooled down")

    def test_outage_of_one_group_stops_no_command_of_the_other(self):
        """The script joins both keys into one hot set, but locks nothing in group 1."""
        stop, counts = threading.Event(), [0] * 4
        script = ("EVAL", "return redis.call('INCR', KEYS[2])", 2, WAITING, RUNNING)

        def repeat(number):
            with self.gateways[number % 2].client() as client:
                while not stop.is_set():
                    self.assertGreater(client(*(("INCR", WAITING) if number < 2 else script)), 0)
                    counts[number] += 1

        with ThreadPoolExecutor(4) as pool, contextlib.ExitStack() as outage:
            outage.callback(stop.set)
            workers = [pool.submit(repeat, number) for number in range(4)]
            self.await_grants(self.gateways[:2])
            for number in (1, 2, 3):
                outage.enter_context(frozen(self.cluster.processes[f"g2r{number}"]))
            target = max(counts) + 20
            await_value(lambda: min(counts[:2]) > target, True)
        for worker in workers:
            worker.result()

    def test_a_write_without_a_grant_is_not_lost(self):
        """A plain SET outdates the head that the gateways pass to each other."""
        stop = threading.Event()

        def count(gateway):
            with gateway.client() as client:
                while not stop.is_set():
                    self.assertGreater(client("INCR", "counter"), 0)

        with ThreadPoolExecutor(6) as pool, self.gateways[2].client() as client:
            workers = [pool.submit(count, gateway) for gateway in self.gateways[:2] * 3]
            try:
                for floor in range(10**9, 10**10, 10**9):
                    client("SET", "counter", floor)
                    self.await_grants(self.gateways[:2])
                    self.assertGreater(int(client("GET", "counter")), floor)
            finally:
                stop.set()
        for worker in workers:
            worker.result()


class LimitedUser(secured.SecurityTest):
    def test_gateways_take_turns_with_the_users_token(self):
        secured.setUpModule()
        cluster = SimpleNamespace(environment=secured.cluster.environment("root"))
        gateways = [self.enterContext(MeteredGateway(cluster)) for _ in range(2)]
        clients = [self.connect(secured.tokens["ann"], gateway) for gateway in gateways]
        commands, values = [("INCR", "shop:hot"), ("UNWATCH",)] * 50, []  # UNWATCH separates the commits

        def most_commits_need_no_read():
            grants, reads = (gateways[0].metric(name) for name in ("grant_total", "row_read_total"))
            for replies in pool.map(lambda client: client.pipeline(commands), clients):
                values.extend(replies[::2])
            return gateways[0].metric("grant_total") - grants > 30 and gateways[0].metric("row_read_total") - reads < 15

        with ThreadPoolExecutor(2) as pool:
            await_value(most_commits_need_no_read, True)
        self.assertCountEqual(values, range(1, len(values) + 1))


if __name__ == "__main__":
    unittest.main()
