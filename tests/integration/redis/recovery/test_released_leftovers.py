"""What killed gateways of 0.3.0 have left: a committed and an aborted MSET with intents, and pages without a head."""
import unittest
from pathlib import Path

from cluster import Cluster
from page_rows import (
    ELEMENTS,
    MeteredGateway,
    await_value,
    count_auxiliary,
    list_rows,
    put_exported_rows,
)
from redis_gateway import BIN_DIR

EXPORT = Path(__file__).resolve().parents[3] / "compat/released/0.3.0/redis_leftovers.jsonl.gz"
ABORTED, COMMITTED = ([f"{name}:{i:04}" for i in range(1500)] for name in ("aborted", "committed"))
AGGRESSIVE = "--sweep-interval=100ms"


class Leftovers(unittest.TestCase):
    def setUp(self):
        self.cluster = self.enterContext(Cluster(BIN_DIR))
        put_exported_rows(self.cluster, EXPORT)

    def ctl(self, *arguments):
        result = self.cluster.ctl_as_gateway(*arguments)
        self.assertEqual(result.returncode, 0, result.stderr)
        return result.stdout

    def auxiliary_rows(self, kind):
        return [row for row in list_rows(self.cluster, "redis:0:") if "\0\1" in row and row[-25] == kind]

    def test_readers_resolve_the_intents_and_the_sweeper_deletes_the_staged_pages(self):
        self.assertGreater(int(self.ctl("ttl", f"redis:0:{COMMITTED[-1]}")), 99 * 365 * 86_400_000)  # it is an intent
        with MeteredGateway(self.cluster, "--sweep-interval=24h") as gateway, gateway.client() as client:
            self.assertEqual(client("DBSIZE"), 750 + 1500 + 1)
            self.assertEqual(client("MGET", *ABORTED, *COMMITTED), [b"old"] * 750 + [None] * 750 + [b"new"] * 1500)
            self.assertEqual(self.ctl("ttl", f"redis:0:{COMMITTED[-1]}").strip(), "never")
        self.assertGreater(count_auxiliary(self.auxiliary_rows("p"))["redis:0:staged"], 0)
        with MeteredGateway(self.cluster, AGGRESSIVE) as gateway, gateway.client() as client:
            await_value(lambda: count_auxiliary(self.auxiliary_rows("p")), {"redis:0:committed:list": 10})
            self.assertEqual(client("LRANGE", "committed:list", 0, -1), ELEMENTS)

    def test_a_decision_waits_for_intents_that_are_written_later(self):
        (decision,) = self.auxiliary_rows("d")
        self.ctl("delete", "--prefix", "redis:")
        self.ctl("put", "--hex", decision.encode().hex(), b"committed".hex())
        with MeteredGateway(self.cluster, AGGRESSIVE) as gateway:
            gateway.await_passes(2)
        self.assertEqual(list_rows(self.cluster, "redis:"), {decision})


if __name__ == "__main__":
    unittest.main()
