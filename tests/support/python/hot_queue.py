"""A test case whose clients use one job queue through three gateways. Its two lists are in different groups."""
import collections
import contextlib
import json
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor

from page_rows import MeteredGateway, await_value
from two_groups import TwoGroups

WAITING, RUNNING = "{session}waiting", "{cart}running"  # in the shards 1 and 2
CLIENTS_PER_GATEWAY = 6


def run_job(client, job):
    """Returns the job that it has taken."""
    assert client("LPUSH", WAITING, job) > 0
    taken = client("BLMOVE", WAITING, RUNNING, "RIGHT", "LEFT", 0)
    assert client("EVAL", "return redis.call('LREM', KEYS[1], 0, ARGV[1])", 1, RUNNING, taken) == 1
    return taken


class HotQueueTest(unittest.TestCase):
    def setUp(self):
        self.cluster = self.enterContext(TwoGroups())
        for number in (1, 2):
            if int(json.loads(self.cluster.must("query", "--json"))["owners"][number]) != number:
                self.cluster.migrate(number)
        self.gateways = [self.enterContext(MeteredGateway(self.cluster, "--timeout=5m")) for _ in range(3)]
        self.job_counts = collections.Counter()

    def total(self, name):
        return sum(gateway.metric(name) for gateway in self.gateways)

    def await_jobs(self, gateways, count):
        self.job_counts.clear()
        await_value(lambda: all(self.job_counts[gateway] >= count for gateway in gateways), True)

    def await_grants(self, gateways):
        before = {gateway: gateway.metric("grant_total") for gateway in gateways}
        await_value(lambda: all(gateway.metric("grant_total") > before[gateway] + 10 for gateway in gateways), True)

    @contextlib.contextmanager
    def load(self):
        """Checks at its end that each job was taken once."""
        stop, pushed, taken = threading.Event(), [], []

        def work(number, gateway):
            with gateway.client() as client:
                while not stop.is_set():
                    pushed.append(job := b"%d-%d" % (number, len(pushed)))
                    taken.append(run_job(client, job))
                    self.job_counts[gateway] += 1

        with ThreadPoolExecutor(3 * CLIENTS_PER_GATEWAY) as pool:
            workers = [pool.submit(work, *pair) for pair in enumerate(self.gateways * CLIENTS_PER_GATEWAY)]
            try:
                yield
            finally:
                stop.set()
        for worker in workers:
            worker.result()
        self.assertCountEqual(taken, pushed)
