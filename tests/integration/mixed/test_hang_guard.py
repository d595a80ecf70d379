"""A command hangs only if it stops making progress. A shell script replaces shardctl."""
import os
import tempfile
import unittest
from pathlib import Path
from unittest import mock

import cluster

# The job waits for a line in the pipe. Each `job status` finishes one more task, up to TASKS, and the third ends the job.
SHARDCTL = """#!/bin/sh
cd "$(dirname "$0")"
if [ "$2" = run ]; then
    echo "job 7" >&2
    echo >started
    read -r _ <pipe
    exit 0
fi
echo >>polls
polls=$(wc -l <polls)
[ "$polls" -lt 3 ] || echo >pipe
echo "{\\"map\\": {\\"done\\": $((polls < TASKS ? polls : TASKS))}}"
"""


class HangGuard(unittest.TestCase):
    def run_job(self, tasks):
        directory = Path(self.enterContext(tempfile.TemporaryDirectory()))
        (directory / "shardctl").write_text(SHARDCTL)
        (directory / "shardctl").chmod(0o755)
        for name in ("pipe", "started"):
            os.mkfifo(directory / name)
        ctl = cluster.Shardctl(directory, os.environ | {"TASKS": str(tasks)})
        job = ctl.start("job", "run")
        (directory / "started").read_text()
        expired = 0
        communicate = job.communicate

        def impatient(timeout=None):
            nonlocal expired
            expired += 1
            return communicate(timeout=0.2 if timeout and expired <= 3 else timeout)
        with mock.patch.object(job, "communicate", impatient):
            return ctl.finish(job)

    def test_a_slow_job_finishes(self):
        self.assertEqual(self.run_job(tasks=3).code, 0)

    def test_a_stalled_job_hangs(self):
        for tasks in (0, 1):
            with self.assertRaisesRegex(cluster.Violation, "hangs"):
                self.run_job(tasks)


if __name__ == "__main__":
    unittest.main()
