"""Gateways that keep conflicting on a key take turns on it."""
import unittest

from hot_queue import HotQueueTest


class HotKeys(HotQueueTest):
    def test_gateways_stop_conflicting_and_combine_their_commands(self):
        names = ("retry_total", "cluster_write_total", "row_read_total", "command_total")
        self.cluster.migrate(2)  # only commands that need the same groups are combined
        with self.load():
            for _ in range(10):  # conflicts start the turns, at first and after each stall of the machine
                before = [self.total(name) for name in names]
                self.await_jobs(self.gateways, 30)
                retries, writes, reads, commands = (self.total(name) - count for name, count in zip(names, before))
                if retries * 10 < writes and reads < writes and writes * 3 < commands:
                    return
            self.fail(f"{commands} commands took {writes} writes, {reads} reads and {retries} retries")


if __name__ == "__main__":
    unittest.main()
