"""A short run of all job queues under faults. full_job_queues.py is the long one."""
import unittest

from job_queues import LIBRARIES, process_jobs


class JobQueues(unittest.TestCase):
    def test_no_job_is_lost(self):
        # Other tests share the machine, and Sidekiq loses a job if it stops waiting while a pop commits.
        process_jobs(LIBRARIES, jobs=100, workers=1, SIDEKIQ_TIMEOUT="120")


if __name__ == "__main__":
    unittest.main()
