"""The growth check finds leaks, and accepts warm-ups and bursts."""
import os
import threading
import unittest

from resource_growth import evaluate, usage_of

STEADY = {"MiB": 100, "threads": 30, "files": 60}


def failures(unit, extra, pid=lambda _: 1):
    return evaluate([{("node", pid(i)): STEADY | {unit: STEADY[unit] + extra(i)}} for i in range(100)])[1]


class Growth(unittest.TestCase):
    def test_a_leak_fails(self):
        for unit in STEADY:
            self.assertRegex("".join(failures(unit, lambda i: i / 2)), f"^node grew .* {unit}$")

    def test_a_warm_up_and_a_burst_pass(self):
        self.assertEqual(failures("MiB", lambda i: min(i, 50)), [])
        self.assertEqual(failures("files", lambda i: 500 * (i > 95)), [])

    def test_connections_may_move_to_a_new_leader(self):
        def run(files):
            return evaluate([{("a group 1", 1): STEADY | {"files": 100 if i < 75 else 60},
                              ("b group 1", 2): STEADY | {"files": 60 if i < 75 else files}} for i in range(100)])[1]
        self.assertEqual(run(100), [])
        self.assertEqual(run(120), ["b group 1 grew from 100 to 120 files"])

    def test_a_run_without_evidence_fails(self):
        self.assertIn("no process", failures("MiB", lambda _: 0, pid=lambda i: i // 50)[0])
        self.assertIn("too short", evaluate([])[1][0])

    def test_usage_follows_the_process(self):
        before, stop = usage_of(os.getpid()), threading.Event()
        self.addCleanup(stop.set)
        threading.Thread(target=stop.wait).start()
        self.memory = os.urandom(32 << 20)
        with open(os.devnull):
            after = usage_of(os.getpid())
        self.assertEqual([after[unit] - before[unit] for unit in ("threads", "files")], [1, 1])
        self.assertGreater(after["MiB"] - before["MiB"], 30)


if __name__ == "__main__":
    unittest.main()
