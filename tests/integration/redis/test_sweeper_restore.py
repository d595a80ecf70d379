"""A restore next to a running gateway leaves no head without its pages."""
import os
import signal
import subprocess
import time
import unittest

from cluster import Cluster
from page_rows import ELEMENTS, LARGE_ELEMENT, MeteredGateway, await_value, list_rows
from processes import freeze
from redis_gateway import BIN_DIR, Gateway


def setUpModule():
    global cluster, backup, lists
    cluster = unittest.enterModuleContext(Cluster(BIN_DIR))
    backup = os.path.join(cluster.work, "backup")
    # With a stray brace, a key's pages spread over all shards, so some are restored before their head.
    lists = [f"{i}}}" for i in range(8)] + ["plain"]
    with Gateway(cluster) as gateway, gateway.client() as client:
        for key in lists:
            assert client("RPUSH", key, *ELEMENTS) == len(ELEMENTS)
    cluster.ctl("backup", backup).check_returncode()


class Restore(unittest.TestCase):
    def assert_restored(self, gateway):
        gateway.await_passes(1)
        with Gateway(cluster) as uncached, uncached.client() as client:
            for key in lists:
                self.assertEqual(client("LRANGE", key, 0, -1), ELEMENTS)

    def test_queued_deletions_spare_the_pages_that_a_rollback_revives(self):
        with MeteredGateway(cluster, "--sweep-interval=100ms") as gateway, gateway.client() as client:
            self.assertEqual(client.pipeline([("LSET", key, 0, LARGE_ELEMENT) for key in lists]), ["OK"] * len(lists))
            freeze(gateway.process)
            result = cluster.ctl("restore", backup, "--rollback", "--yes")
            gateway.process.send_signal(signal.SIGCONT)
            self.assertEqual(result.returncode, 0, result.stderr)
            self.assert_restored(gateway)

    def test_pages_that_were_swept_before_their_head_are_written_again(self):
        for key in lists:
            cluster.ctl_as_gateway("delete", "redis:0:" + key).check_returncode()
        command = [os.path.join(BIN_DIR, "shardctl"), "restore", backup, "--overwrite", "--rate=200KB/s"]
        restore = self.enterContext(subprocess.Popen(["setpriv", "--pdeathsig=KILL", *command], env=cluster.environment, text=True,
                                                     stdout=subprocess.PIPE, stderr=subprocess.STDOUT))
        self.addCleanup(restore.kill)

        def has_two_heads_after_a_step():
            restore.send_signal(signal.SIGCONT)
            time.sleep(0.05)
            freeze(restore)
            return sum("\0" not in row for row in list_rows(cluster, "redis:0:")) >= 2

        await_value(has_two_heads_after_a_step, True)
        with MeteredGateway(cluster, "--sweep-interval=100ms") as gateway:
            gateway.await_passes(1)
            restore.send_signal(signal.SIGCONT)
            output = restore.communicate(timeout=120)[0]
            self.assertEqual(restore.returncode, 0, output)
            self.assertIn("writing them again", output)
            self.assert_restored(gateway)


if __name__ == "__main__":
    unittest.main()
