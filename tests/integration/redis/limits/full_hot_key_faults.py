"""Gateways that take turns on a hot key depend neither on each other nor on the controllers."""
import contextlib
import signal
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor

from cluster import wait_until
from hot_queue import WAITING, HotQueueTest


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


if __name__ == "__main__":
    unittest.main()
