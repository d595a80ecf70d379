"""Each job queue processes 10,000 jobs under faults, and must lose none."""
import argparse

from job_queues import LIBRARIES, process_jobs

WORKERS = {"Sidekiq": 2, "Celery": 6, "RQ": 16, "BullMQ": 2}  # Celery and RQ workers fetch one job at a time

if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--library", action="append", choices=LIBRARIES, help="run only this library; may be repeated")
    for library in parser.parse_args().library or LIBRARIES:
        process_jobs([library], jobs=10_000, workers=WORKERS[library], RQ_WORKER_CLASS="rq.SimpleWorker")  # no fork for each job
