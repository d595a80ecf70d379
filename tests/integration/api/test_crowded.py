"""Many streams and calls on one connection. Usage: test_crowded.py BUILD_DIR [TEST...]"""
from __future__ import annotations

import collections
import signal
import unittest

import grpc
from test_interact import (
    COMMITTED,
    HANG_S,
    InteractCase,
    Tx,
    eventually,
    puts,
    status_of,
)

# isort: split
from processes import freeze

MIB = 1 << 20


class CrowdedCase(InteractCase):
    memory = "1GiB"

    def prepare(self) -> None:
        self.controller.flags = [f"--memory={self.memory}"]

    def open_watches(self, count: int) -> tuple[list, list[str]]:
        """Returns the established watches, and the messages of the refused ones."""
        established, refusals = [], []
        for first in range(0, count, 200):
            for watch in [self.kv.stream("Watch", key=b"w%d" % i, timeout=10 * HANG_S) for i in range(first, first + 200)]:
                try:
                    next(watch)
                    established.append(watch)
                except grpc.RpcError as error:
                    self.assertEqual(error.code().name, "RESOURCE_EXHAUSTED", error)
                    refusals.append(error.details())
        return established, refusals


class Watches(CrowdedCase):
    def test_other_calls_still_work(self) -> None:
        watches, refusals = self.open_watches(600)
        self.assertEqual((refusals, Tx(self.kv).commit(mutations=puts(b"w599"))), ([], COMMITTED))
        self.assertEqual(self.kv("Get", key=b"w599").value, next(page for page in watches[-1] if page.events).events[0].value)


class StreamLimit(CrowdedCase):
    def test_further_streams_are_refused(self) -> None:
        watches, refusals = self.open_watches(8800)
        self.assertEqual((len(watches), {"limit of 8192 open streams" in text for text in refusals}), (8192, {True}))
        self.assertEqual([status_of(self.kv, "Put", key=b"k"), status_of(self.kv, "Scan")], ["OK", "RESOURCE_EXHAUSTED"])
        self.assertEqual(status_of(self.connect(self.controller), "Scan"), "OK")
        watches[0].cancel()
        eventually(lambda: status_of(self.kv, "Scan") == "OK")


class SmallMemory(CrowdedCase):
    memory = "128MiB"

    def test_watches_leave_memory_for_calls(self) -> None:
        watches, refusals = [], []
        for _ in range(4):  # so that no connection reaches its own limit
            self.kv = self.connect(self.controller)
            established, refused = self.open_watches(1000)
            watches += established
            refusals += refused
        self.assertEqual((len(watches) > 1000, {"memory" in text for text in refusals}), (True, {True}))
        self.assertEqual((status_of(self.kv, "Put", key=b"k"), Tx(self.kv).commit(mutations=puts(b"k"))), ("OK", COMMITTED))

    def test_a_transaction_is_charged_and_released(self) -> None:
        for _ in range(3):
            tx = Tx(self.kv)
            eventually(lambda: status_of(self.kv, "Interact", mutations=puts(b"k", value=bytes(8 * MIB))) == "OK")
            self.fails("INVALID_ARGUMENT", "memory", list, (tx(mutations=puts(b"k", value=bytes(MIB))) for _ in range(100)))

    def test_a_backlog_during_an_outage_waits(self) -> None:
        freeze(self.group[0].process)
        calls = [self.kv.start("Increment", key=b"n", timeout=3 * HANG_S) for _ in range(4000)]
        self.assertRaises(grpc.FutureTimeoutError, calls[-1].result, timeout=2)
        self.group[0].process.send_signal(signal.SIGCONT)
        counts = collections.Counter(call.code().name for call in calls)
        self.assertEqual((set(counts), int(self.kv("Get", key=b"n").value)), ({"OK"}, len(calls)))
        self.controller.process.terminate()  # it would wait for a call that has leaked
        self.assertEqual(self.controller.process.wait(HANG_S), 0)


class Bursts(CrowdedCase):
    memory = "128MiB"

    def test_a_call_canceled_while_it_waits_is_not_executed(self) -> None:
        freeze(self.group[0].process)
        calls = [self.kv.start("Put", key=b"k") for _ in range(600)]
        Tx(self.kv)()  # the server has read what was sent before
        canceled = self.kv.start("Put", key=b"never")
        Tx(self.kv)()
        canceled.cancel()
        Tx(self.kv)()
        self.group[0].process.send_signal(signal.SIGCONT)
        self.assertEqual({call.code().name for call in calls}, {"OK"})
        self.kv("Put", key=b"k")
        self.assertEqual(status_of(self.kv, "Get", key=b"never"), "NOT_FOUND")

    def test_a_burst_of_calls_waits(self) -> None:
        for count, method, fields in ((10_000, "Put", {}), (5000, "Put", {"value": bytes(20_000)}), (5000, "Get", {})):
            calls = [self.kv.start(method, key=b"k", timeout=3 * HANG_S, **fields) for _ in range(count)]
            self.assertEqual(collections.Counter(call.details() or call.code().name for call in calls), {"OK": count}, method)


if __name__ == "__main__":
    unittest.main()
