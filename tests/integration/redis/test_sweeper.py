"""Unused pages disappear, and all others stay. Each test has its own key prefix."""
import random
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor

from cluster import Cluster
from page_rows import (
    ELEMENTS,
    LARGE_ELEMENT,
    MeteredGateway,
    auxiliary_row,
    await_value,
    count_auxiliary,
    count_root_pages,
    list_rows,
)
from redis_gateway import BIN_DIR

AGGRESSIVE = "--sweep-interval=100ms"


def setUpModule():
    global cluster
    cluster = unittest.enterModuleContext(Cluster(BIN_DIR))


def put_row(key, value, *flags):
    cluster.ctl_as_gateway("put", "--hex", *flags, key.encode().hex(), value.hex()).check_returncode()


def delete_row(key):
    cluster.ctl_as_gateway("delete", "--hex", key.encode().hex()).check_returncode()


def put_intent(head, decision):
    """It creates the string "new" (gateway/redis/storage/legacy/intents.h)."""
    put_row(head, b"\x0f%c%s" % (len(decision), decision.encode()) + bytes(9) + b"\5\1\3new" + bytes(8), "--ttl=876000h")


class Sweeper(unittest.TestCase):
    def start(self, prefix, *flags):
        gateway = self.enterContext(MeteredGateway(cluster, "--key-prefix=" + prefix, *flags))
        return gateway, self.enterContext(gateway.client())

    def fill(self, client, *keys):
        self.assertEqual([client("RPUSH", key, *ELEMENTS) for key in keys], [len(ELEMENTS)] * len(keys))

    def test_a_gateway_deletes_its_garbage_without_a_pass(self):
        gateway, client = self.start("own:a:")
        _, flusher = self.start("own:b:")
        keys = ["deleted", "{tag}ged", "zero\0", "overwritten", "expired", "trimmed", "changed", "recreated", "renamed"]
        self.fill(client, *keys)
        self.fill(flusher, "flushed")
        self.assertEqual(list(count_auxiliary(list_rows(cluster, "own:")).values()), [10] * (len(keys) + 1))
        self.assertEqual(client("RPUSH", "trimmed", *ELEMENTS * 40), 41 * len(ELEMENTS))  # LTRIM drops whole branches
        self.assertEqual(client("PEXPIRE", "recreated", 100), 1)
        await_value(lambda: client("EXISTS", "recreated"), 0)
        self.fill(client, "recreated")
        for command in [("DEL", *keys[:3]), ("SET", "overwritten", "x"), ("PEXPIRE", "expired", 100), ("LTRIM", "trimmed", 0, 59),
                        ("LSET", "changed", 0, LARGE_ELEMENT), ("RENAME", "renamed", "moved")]:
            self.assertIn(client(*command), ("OK", 1, 3))
        self.assertEqual(flusher("FLUSHALL"), "OK")
        await_value(lambda: count_auxiliary(list_rows(cluster, "own:")),
                    {"own:a:0:trimmed": 2, "own:a:0:changed": 11, "own:a:0:recreated": 10, "own:a:0:moved": 10})
        self.assertEqual(gateway.metric("sweep_passes_total"), 0)
        _, uncached = self.start("own:a:")
        self.assertEqual([uncached("LRANGE", key, 0, -1) for key in ("trimmed", "changed", "recreated", "moved")],
                         [ELEMENTS[:60], [LARGE_ELEMENT, *ELEMENTS[1:]], ELEMENTS, ELEMENTS])

    def test_the_garbage_of_a_hot_key_is_deleted_while_it_is_written(self):
        gateway, client = self.start("hot:")
        self.fill(client, "list")
        done = threading.Event()

        def write(rank):
            with gateway.client() as writer:
                while not done.is_set():
                    for element in (ELEMENTS[rank + 1], ELEMENTS[rank]):
                        self.assertEqual(writer("LSET", "list", rank, element), "OK")

        with ThreadPoolExecutor() as pool:
            writers = [pool.submit(write, rank) for rank in (0, 100, 200)]
            try:
                await_value(lambda: gateway.metric("sweep_deleted_rows_total") >= 100, True)
            finally:
                done.set()
        for writer in writers:
            writer.result()
        await_value(lambda: count_auxiliary(list_rows(cluster, "hot:")), {"hot:0:list": 10 + count_root_pages(cluster, "hot:0:list")})
        _, uncached = self.start("hot:")
        self.assertEqual(uncached("LRANGE", "list", 0, -1), ELEMENTS)

    def test_a_graceful_shutdown_leaves_no_garbage(self):
        gateway, client = self.start("stop:", "--stop-grace=60s")
        self.fill(client, "deleted", "changed")
        self.assertEqual([client("DEL", "deleted"), client("LSET", "changed", 0, LARGE_ELEMENT)], [1, "OK"])
        client.close()
        gateway.process.terminate()
        self.assertEqual(gateway.process.wait(90), 0)
        self.assertEqual(count_auxiliary(list_rows(cluster, "stop:")), {"stop:0:changed": 11})

    def test_passes_clean_up_after_a_killed_gateway(self):
        victim, client = self.start("kill:")
        self.fill(client, "live")
        kept = list_rows(cluster, "kill:") | {"kill:0:committed"}
        self.fill(client, "deleted")
        self.assertEqual(client("DEL", "deleted"), 1)
        victim.kill()
        # What a gateway of 0.3.0 leaves if it is killed in the middle of large commits.
        lease, decision = auxiliary_row("kill:0:live", "l", 1), auxiliary_row("kill:0:committed", "d", 3)
        protected = {lease, "kill:0:corrupt", auxiliary_row("kill:0:corrupt", "p", 1, 1)}
        for row in protected | {auxiliary_row("kill:0:live", "p", 1, 1), auxiliary_row("kill:0:live", "p", 2, 1)}:
            put_row(row, b"" if row == lease else b"\xff")
        put_row(decision, b"committed")
        put_intent("kill:0:committed", decision)
        put_intent("kill:0:aborted", auxiliary_row("kill:0:aborted", "d", 4))

        sweeper, client = self.start("kill:", AGGRESSIVE)
        sweeper.await_passes(2)
        self.assertEqual(list_rows(cluster, "kill:"), kept | protected | {decision})
        self.assertGreater(sweeper.metric("sweep_failures_total"), 0)
        sweeper.await_log('redis.sweep_failed why="ERR the value of "')
        sweeper.kill()
        delete_row(lease)
        delete_row("kill:0:corrupt")
        _, client = self.start("kill:", AGGRESSIVE)
        await_value(lambda: list_rows(cluster, "kill:"), kept | {decision})
        self.assertEqual([client("GET", "committed"), client("LRANGE", "live", 0, -1)], [b"new", ELEMENTS])

    def test_an_aggressive_sweeper_spares_concurrent_writes(self):
        sweeper, reader = self.start("busy:", AGGRESSIVE)
        _, writer = self.start("busy:")
        generator = random.Random(1)
        # These need large transactions. The pages of the last key are in all shards.
        lists = {key: [generator.randbytes(size) for _ in range(15_000_000 // size)]
                 for key, size in [("large", 7_000_000), ("many", 20_000), ("spread}", 100_000)]}
        for key, values in lists.items():
            self.assertEqual(writer("RPUSH", key, *values), len(values))
        lists["queue"] = ELEMENTS
        for rank, element in enumerate(ELEMENTS):
            self.assertEqual(writer.pipeline([("RPUSH", "queue", element), ("ZADD", "sorted", rank, element)]), [rank + 1, 1])
        sweeper.await_passes(1)
        for key, values in lists.items():
            self.assertTrue(reader("LRANGE", key, 0, -1) == values, key)
        self.assertEqual(reader("ZRANGE", "sorted", 0, -1), ELEMENTS)
        self.assertEqual(reader("ZMSCORE", "sorted", *ELEMENTS), [b"%d" % rank for rank in range(len(ELEMENTS))])
        self.assertEqual(sweeper.metric("sweep_failures_total"), 0)


if __name__ == "__main__":
    unittest.main()
