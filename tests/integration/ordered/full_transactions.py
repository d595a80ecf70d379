"""Transactions, request IDs and locks keep their guarantees when the shard map changes between two of their steps."""
import signal
import subprocess
import sys
import unittest

import ordered
from checks import run_tests
from processes import freeze
from test_routing import Measured

import shardkv
from shardkv import if_absent, if_present, then_delete, then_incr, then_put

STALE_CLIENTS = """
import shardkv
clients = [shardkv.connect(timeout=60) for _ in range(36)]
input("connected\\n")
for stem, other in ("s/", "s/z"), ("t/", "t/z"), ("u/", "u0"):
    for number, (name, count) in enumerate((("a{tag}", 1), ("b", 8), ("c", 520))):
        keys = [f"{start}{name}{i}" for i in range(count) for start in (other, stem)]
        for request_id in None, f"{stem}{number}":
            clients.pop().txn(*map(shardkv.then_incr, keys), request_id=request_id)
        assert {int(row) for row in clients.pop().snapshot(keys)} == {2}
    assert len(list(clients.pop().scan(prefix=stem[0], consistent=True))) == 1058
    clients.pop().transact(lambda tx: tx.put(stem, str(len(list(tx.scan(prefix=stem[0]))))))
    assert int(clients.pop().get(stem)) == 1058
"""


class Transactions(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(Measured())
        cls.db = cls.enterClassContext(shardkv.connect(cls.cluster.controllers, timeout=60))

    def outcome(self, request_id, steps):
        try:
            return self.db.txn(*steps, request_id=request_id)
        except shardkv.ConditionFailed:
            return "failed"

    def test_retry_returns_the_first_result_under_every_map(self):
        ordered.add(self.cluster, "r/")
        requests = []
        for number, change in enumerate((ordered.split, ordered.move, ordered.merge)):
            for variant in range(6):  # so that the hash chooses each key as the coordinator
                low, high, hashed = (f"{stem}{number}{variant}" for stem in ("r/a", "r/z", "h/"))
                shapes = [[high], [low, high], [high, low], [hashed, low, high], [low, hashed]]
                shapes += [[f"{key}/{i}" for i in range(400) for key in (hashed, high, low)]] * (variant == 0)
                for steps in [[then_incr(key) for key in keys] for keys in shapes] + [[if_present(f"{low}?"), then_incr(high)]]:
                    requests.append((steps, self.outcome(str(len(requests)), steps)))
                self.db.put(f"{low}?", "")
            rows = list(self.db.scan(consistent=True))
            change(self.cluster, "r/m")
            for request_id, (steps, first) in enumerate(requests):
                self.assertEqual(self.outcome(str(request_id), steps), first, (change.__name__, steps[:3]))
            self.assertEqual(list(self.db.scan(consistent=True)), rows)
        with self.assertRaises(shardkv.NotDone):
            self.db.txn(then_put("r/z00", "another request"), request_id="0")

    def test_retry_returns_the_result_from_before_the_prefix(self):
        requests = [[then_put("n/single", "")], [if_present("n/later"), then_put("n/later", "wrong")]]
        requests += [[then_delete(f"n/{i}"), then_incr(f"count/{i}")] for i in range(12)]
        requests += [[then_incr(f"count/{i}"), if_absent(f"n/{i}"), then_put(f"n/{i}", "")] for i in range(12)]
        results = [self.outcome(str(i), steps) for i, steps in enumerate(requests)]
        self.db.delete_prefix("n/")
        ordered.add(self.cluster, "n/")
        self.db.put("n/later", "")
        rows = list(self.db.scan())
        self.assertEqual([self.outcome(str(i), steps) for i, steps in enumerate(requests)], results)
        self.assertEqual(list(self.db.scan()), rows)

    def test_phantom_is_found_after_each_change(self):
        changes = [(ordered.add, "p/o"), (ordered.split, "p/om"), (ordered.merge, "p/om")]
        for number, (change, key) in enumerate(changes):
            seen = []

            def count(tx, change=change, key=key, number=number, seen=seen):
                for _ in range(10 if number else 1):  # it keeps the ninth reservation
                    rows = list(tx.scan(start="p/o", end="p0"))
                seen.append(len(rows))
                if len(seen) == 1:
                    change(self.cluster, key)
                    self.db.put(f"p/oz{number}", "")
                tx.put("total", str(len(rows)))

            self.db.transact(count)
            self.assertEqual((seen[0], int(self.db.get("total"))), (number, number + 1))

    def test_clients_with_old_maps_plan_again_without_a_controller(self):
        cluster = self.cluster
        ordered.add(cluster, "s/")
        ordered.add(cluster, "t/")
        ordered.split(cluster, "t/m")
        ordered.move(cluster, "t/m")
        child = self.enterContext(subprocess.Popen([sys.executable, "-c", STALE_CLIENTS], env=cluster.environment,
                                                   stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        self.addCleanup(child.kill)
        self.assertEqual(child.stdout.readline(), b"connected\n")
        freeze(child)
        cluster.controller.kill()  # closes their config watches
        cluster.controller.start()
        for change, key in (ordered.split, "s/m"), (ordered.move, "s/m"), (ordered.merge, "t/m"), (ordered.add, "u/"):
            change(cluster, key)
        cluster.controller.kill()
        self.addCleanup(cluster.controller.start)
        child.send_signal(signal.SIGCONT)
        child.communicate(b"\n", timeout=300)
        self.assertEqual(child.returncode, 0)

    def test_lock_stays_held_and_its_token_grows(self):
        ordered.add(self.cluster, "l/")
        tokens = []
        for change, key in (ordered.split, "l/job.lock{"), (ordered.split, "l/b"), (ordered.merge, "l/b"):
            with self.db.lock("l/job", ttl=120) as lock:
                change(self.cluster, key)
                with self.assertRaises(shardkv.LockBusy), self.db.lock("l/job", wait=0.1):
                    pass
                tokens.append(lock.token)
        self.assertEqual(tokens, sorted(set(tokens)))


if __name__ == "__main__":
    run_tests(sys.argv[1:])
