"""Exit code 0 of `shardctl restore` means that the selected rows are there, and that no commit is cut.

test_restore_rows.py BUILD_DIR [unittest arguments]
"""
import os
import struct
import sys
import unittest
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "support" / "python"))
sys.path.append(str(Path(__file__).resolve().parents[3] / "client" / "python"))
os.environ["SHARDKV_LIBRARY"] = os.path.abspath(f"{sys.argv[1]}/lib/libshardkv.so")
from checks import keywords, run_tests
from cluster import Cluster, wait_until

import shardkv

BUILD = Path(sys.argv[1]).resolve()
HOUR = 3600
OTHER_ROWS = 300
INTENT_TTL = 100 * 365 * 24 * HOUR


def setUpModule():
    global cluster, db
    cluster = unittest.enterModuleContext(Cluster(f"{BUILD}/bin"))
    db = unittest.enterModuleContext(shardkv.connect(cluster.controllers, timeout=60))


class RestoreTest(unittest.TestCase):
    def setUp(self):
        self.destination = f"{cluster.work}/{self.id()}"
        self.clear()

    def clear(self):
        cluster.ctl_as_gateway("delete", "--prefix=", "--unbounded").check_returncode()

    def ctl(self, *arguments):
        done = cluster.ctl(*arguments)
        self.assertEqual(done.returncode, 0, done.stderr)

    def rows(self):
        return {row.key: row.value for row in db.scan()}


class ReadBack(RestoreTest):
    """All keys are in one shard, so the restore writes them in order: the test's key comes first."""

    def save(self, key, ttl=None):
        db.put_many({f"{{a}}z{number}": "x" * 1000 for number in range(OTHER_ROWS)})
        db.put(key, "saved", ttl=ttl)
        self.ctl("backup", self.destination)
        self.clear()

    def restore_around(self, action, written="{a}key", compared=0):
        """Runs `action` once the key `written` exists, while the restore is paused after its second row.

        `compared` is the number of rows that the restore reads first, because the cluster is not empty.
        """
        with cluster.paused_ctl(compared + 2, "restore", self.destination, "--rate=1B/s") as (restore, resume):
            wait_until(lambda: db.exists(written), "the first rows are restored")
            action()
            resume()
            output = "".join(restore.communicate(timeout=120))
        return restore.returncode, output

    def assert_noticed(self, action, *words, compared=0):
        code, output = self.restore_around(action, compared=compared)
        self.assertEqual(code, 1, output)
        self.assertRegex(output, keywords(*words))

    def await_expiry(self):
        wait_until(lambda: not db.exists("{a}key"), "the key expires")

    def test_deleted_row_with_a_ttl_fails(self):
        self.save("{a}key", HOUR)
        self.assert_noticed(lambda: db.delete("{a}key"), "1 keys are absent", "{a}key")

    def test_changed_ttl_fails(self):
        self.save("{a}key")
        self.assert_noticed(lambda: db.put("{a}key", "saved", ttl=HOUR), "different TTL", "{a}key")

    def test_a_repaired_ttl_does_not_excuse_a_changed_one(self):
        db.put("{a}repaired", "saved", ttl=HOUR)
        self.save("{a}key")
        db.put("{a}repaired", "saved", ttl=5 * HOUR)
        self.assert_noticed(lambda: db.put("{a}key", "saved", ttl=HOUR), "different TTL", "{a}key", compared=OTHER_ROWS + 2)

    def test_key_that_has_gained_a_ttl_is_not_reported_as_restored(self) -> None:
        self.save("{a}key")
        db.put("{a}key", "saved", ttl=HOUR)
        refused = cluster.ctl("restore", self.destination)
        self.assertEqual(refused.returncode, 1, refused.stderr)
        self.assertRegex(refused.stderr, keywords("different TTL", "{a}key", "--overwrite"))
        self.assertEqual(self.rows(), {b"{a}key": b"saved"})
        self.ctl("restore", self.destination, "--overwrite")
        self.assertEqual(db.ttl("{a}key"), float("inf"))

    def test_expired_row_passes(self):
        self.save("{a}key", 4)
        code, output = self.restore_around(self.await_expiry, written="{a}z0")
        self.assertEqual(code, 0, output)

    def test_deleted_page_is_written_again(self):
        page = b"{a}key\0\1p" + b"0" * 24
        self.save(page)
        code, output = self.restore_around(lambda: db.delete(page), written=page)
        self.assertEqual(code, 0, output)
        self.assertRegex(output, keywords("1 pages", "read back"))
        self.assertEqual(db.get(page).value, b"saved")


def decision_key(head):
    return head + b"\0\1{" + head + b"}d" + b"%016x%08x" % (7, 0)


def put_row(key, value, ttl=None):
    flags = [f"--ttl={ttl}s"] if ttl else []
    cluster.ctl_as_gateway("put", "--hex", *flags, os.fsencode(key).hex(), os.fsencode(value).hex()).check_returncode()


def put_intent(key, decision, before, after, after_ttl=0):
    """As a Redis gateway of version 0.3 does. An empty value means that the key is absent."""
    def sized(data):
        return bytes([len(data)]) + data
    value = b"\x0f" + sized(decision) + sized(before) + struct.pack("<Q", 0) + sized(after) + struct.pack("<Q", after_ttl * 1000)
    put_row(key, value, ttl=INTENT_TTL)


class Prefix(RestoreTest):
    def test_intents_get_the_value_that_their_decision_selects(self):
        committed, pending, aborted = (decision_key(b"redis:0:a%d" % number) for number in range(3))
        put_row(committed, "committed")
        put_row(pending, "pending", ttl=HOUR)
        put_intent("redis:0:a0", committed, b"old", b"new")
        put_intent("redis:0:b:changed", committed, b"old", b"new", HOUR)
        put_intent("redis:0:b:created", committed, b"", b"new")
        put_intent("redis:0:b:deleted", committed, b"old", b"")
        put_intent("redis:0:b:pending", pending, b"old", b"new")
        put_intent("redis:0:b:aborted", aborted, b"", b"new")
        self.ctl("backup", self.destination)
        selected = {b"redis:0:b:changed": b"new", b"redis:0:b:created": b"new", b"redis:0:b:pending": b"old"}

        self.clear()
        self.ctl("restore", self.destination, "--prefix=redis:0:b")
        self.assertEqual(self.rows(), selected)
        self.assertAlmostEqual(db.get("redis:0:b:changed", with_ttl=True).ttl, HOUR, delta=120)
        self.assertEqual(db.get("redis:0:b:created", with_ttl=True).ttl, float("inf"))

        for key in ("redis:0:b:deleted", "redis:0:b:created"):
            put_row(key, "later")
        self.ctl("restore", self.destination, "--prefix=redis:0:b", "--rollback", "--yes")
        self.assertEqual(self.rows(), selected)

        self.ctl("restore", self.destination)
        self.assertEqual(self.rows(), selected | {b"redis:0:a0": b"new"})

    def test_rollback_keeps_a_decision_that_other_keys_need(self):
        self.ctl("backup", self.destination)
        decision = decision_key(b"redis:0:a")
        put_row(decision, "committed")
        for key in ("redis:0:a", "redis:0:b"):
            put_intent(key, decision, b"", b"new")
        self.ctl("restore", self.destination, "--prefix=redis:0:a", "--rollback", "--yes")
        self.assertEqual(set(self.rows()), {decision, b"redis:0:b"})
        self.ctl("restore", self.destination, "--rollback", "--yes")
        self.assertEqual(self.rows(), {})


if __name__ == "__main__":
    run_tests(sys.argv[2:])
