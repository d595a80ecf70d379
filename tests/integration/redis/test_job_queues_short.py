"""A short run of all job queues under faults. full_job_queues.py is the long one."""
import contextlib
import unittest
from unittest import mock

from job_queues import LIBRARIES, STALL_S, Application, process_jobs


class JobQueues(unittest.TestCase):
    def test_no_job_is_lost(self):
        # Other tests share the machine, and Sidekiq loses a job if it stops waiting while a pop commits.
        process_jobs(LIBRARIES, jobs=100, workers=1, SIDEKIQ_TIMEOUT="120")

    def test_the_stall_timeout_starts_at_submission(self):
        with (mock.patch.dict(LIBRARIES, idle=(["cat"], [])), mock.patch("job_queues.time") as clock,
              contextlib.ExitStack() as stack):
            clock.monotonic.return_value = 0
            application = Application(stack, "idle", [""], {})
            clock.monotonic.return_value += STALL_S
            application.submit_up_to(1)
            self.assertFalse(application.is_done())
            clock.monotonic.return_value += STALL_S
            self.assertRaisesRegex(AssertionError, "lost or stuck", application.is_done)


if __name__ == "__main__":
    unittest.main()
