"""A Celery application, with Redis as its broker and result backend. job_queues.py describes its interface."""
import json
import os
import sys
from concurrent.futures import ThreadPoolExecutor

from celery import Celery
from job_record import record

app = Celery("jobs", broker=os.environ["REDIS_URL"], backend=os.environ["REDIS_URL"])
task = app.task(record)

if __name__ == "__main__":
    with ThreadPoolExecutor(8) as pool:
        for *numbers, last in map(json.loads, sys.stdin):
            result = task.apply_async([last], countdown=0.1)
            list(pool.map(lambda number: task.apply_async([number], ignore_result=True), numbers))
            assert result.get() == last
