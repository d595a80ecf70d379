"""Workers in a consumer group process numbered entries while servers are killed."""
import collections
import contextlib
import itertools
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from nodes import wait_for
from redis_gateway import Error

WORKERS = 6
BATCH = 50
ABANDONED_MS = 2000


def checked(reply):
    if isinstance(reply, Error):
        assert reply.text.startswith("TRYAGAIN"), reply
        raise ConnectionError(reply.text)
    return reply


class GroupWorkers:
    """`connect(n)` gives a client of gateway n, modulo their number."""

    def __init__(self, connect, count):
        self.connect, self.count = connect, count
        self.allowed = 0  # entries, so that each fault finds work in progress
        self.added = 0
        self.stop = threading.Event()
        self.delivered, self.claimed, self.acknowledged, self.in_doubt = [], [], [], []

    def repeat(self, step, first):
        """After a failure, it continues on the next gateway under a new name, so others must claim its entries."""
        for number in itertools.takewhile(lambda _: not self.stop.wait(0.05), itertools.count(first)):
            with contextlib.suppress(OSError), self.connect(number) as client:
                while not self.stop.is_set():
                    step(client, f"worker-{first}-{number}")

    def produce(self, client, _name):
        length = checked(client("XLEN", "jobs"))
        assert length >= self.added, "the stream has lost entries"
        numbers = range(length + 1, min(length + 10 * BATCH, self.allowed) + 1)
        if not numbers:
            time.sleep(0.05)
            return
        checked(client.pipeline([("MULTI",), *(("XADD", "jobs", n, "number", n) for n in numbers), ("EXEC",)])[-1])
        self.added = numbers[-1]

    def work(self, client, name):
        reply = checked(client("XREADGROUP", "GROUP", "g", name, "COUNT", BATCH, "BLOCK", 200, "STREAMS", "jobs", ">"))
        entries = reply[0][1] if reply else checked(client("XAUTOCLAIM", "jobs", "g", name, ABANDONED_MS, 0))[1]
        numbers = [int(fields[1]) for _, fields in entries]
        (self.delivered if reply else self.claimed).extend(numbers)
        try:
            replies = client.pipeline([("XACK", "jobs", "g", entry[0]) for entry in entries])
            self.acknowledged.extend([number for number, removed in zip(numbers, replies) if checked(removed)])
        except OSError:
            self.in_doubt.extend(numbers)
            raise

    def is_drained(self):
        with contextlib.suppress(OSError), self.connect(0) as client:
            [group] = checked(client("XINFO", "GROUPS", "jobs"))
            return group[5::2] == [0, b"%d-0" % self.count, self.count, 0]

    def run(self, faults):
        def await_progress(condition):
            wait_for(lambda: any(task.done() and task.result() for task in tasks) or condition(), "the workers make progress", 300)

        with self.connect(0) as client:
            assert client("XGROUP", "CREATE", "jobs", "g", 0, "MKSTREAM") == "OK"
        share = self.count // len(faults)
        with ThreadPoolExecutor(WORKERS + 1) as pool:
            tasks = [pool.submit(self.repeat, step, n) for n, step in enumerate([self.produce] + [self.work] * WORKERS)]
            try:
                for fault in faults:
                    self.allowed += share
                    await_progress(lambda: max(self.delivered[-1:] + self.claimed, default=0) > self.allowed - share)
                    fault()
                self.allowed = self.count
                await_progress(self.is_drained)
            finally:
                self.stop.set()
        for task in tasks:
            task.result()
        self.check()

    def check(self):
        print(f"{len(self.delivered)} delivered, {len(self.claimed)} claimed, {len(self.in_doubt)} replies of XACK lost")
        for what, numbers in ("delivered as new", self.delivered), ("acknowledged", self.acknowledged):
            repeated = [number for number, count in collections.Counter(numbers).items() if count > 1]
            assert not repeated, f"{what} twice: {repeated[:100]}"
        lost = set(range(1, self.count + 1)).difference(self.acknowledged, self.in_doubt)
        assert not lost, f"never acknowledged: {sorted(lost)[:100]}"
