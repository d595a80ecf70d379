"""An RQ producer. job_queues.py describes its interface."""
import json
import os
import sys

from job_record import record
from redis import Redis
from rq import Queue

queue = Queue(connection=Redis.from_url(os.environ["REDIS_URL"]))
for *numbers, last in map(json.loads, sys.stdin):
    jobs = queue.enqueue_many([Queue.prepare_data(record, [number]) for number in numbers])
    queue.enqueue(record, last, depends_on=jobs[-1] if jobs else None)
