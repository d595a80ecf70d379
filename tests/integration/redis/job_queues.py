"""Runs job queues through two gateways, while leaders are killed and shards migrate.

Each line of a producer's standard input is a JSON array of numbers. It enqueues a job for each, and delays the last one.
A job appends its number to the file JOB_RECORD, so the verdict does not depend on data in Redis.
Producers and workers connect to REDIS_URL.
"""
# The queues are Sidekiq 6.4.1, Celery 5.2.6, RQ 1.13.0 and BullMQ 6.9.14. The cluster has two groups of three replicas.
# The producer uses one gateway, and the workers use the other. While jobs remain, the test alternately migrates a shard
# and kills a leader, with at most five seconds between faults.
#
# The test fails if a number is missing or a process exits. Some jobs are delayed or, in RQ, depend on another job. BullMQ
# also uses priorities and retries. The Celery and BullMQ producers wait for some results, which arrive through pub/sub
# and a stream.
#
# Sidekiq removes a job from Redis when it fetches it, so it loses the job if it stops waiting while the pop commits. The
# long run keeps its default network_timeout of 5 seconds. The short run shares the machine with other tests, and sets
# 120.

import contextlib
import sys
import tempfile
import time
from pathlib import Path

from applications import running, url_of
from redis_gateway import Gateway
from two_groups import TwoGroups

STALL_S = 120
FAULT_INTERVAL_S = 5
INSPECTION_TIMEOUT_S = 10
REPORT_CHARACTERS = 16000
BATCHES = 4
JOBS_PER_LINE = 100
PYTHON = sys.executable
# The commands of the producer and of a worker.
LIBRARIES = {
    "Sidekiq": (["ruby", "sidekiq_jobs.rb"], ["sidekiq", "--require", "./sidekiq_jobs.rb"]),
    "Celery": ([PYTHON, "celery_jobs.py"], [PYTHON, "-m", "celery", "--app=celery_jobs", "worker", "--concurrency=2", "--hostname={name}"]),
    "RQ": ([PYTHON, "rq_jobs.py"], ["rq", "worker", "--quiet", "--url={url}"]),
    "BullMQ": (["node", "bullmq_jobs.cjs"], ["node", "bullmq_jobs.cjs", "work"]),
}


class Application:
    """The producer uses the first URL. There is a worker for each of the others."""

    def __init__(self, stack, library, urls, variables):
        self.library = library
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="shardkv-jobs-")))
        self.record, self.log = directory / "record", directory / "log"
        self.record.touch()
        self.submitted = 0
        self.progress = (0, time.monotonic())
        log = stack.enter_context(self.log.open("ab"))
        producer, worker = LIBRARIES[library]
        self.processes = []
        for number, url in enumerate(urls):
            command = [word.format(url=url, name=f"worker{number}") for word in worker] if number else producer
            self.processes.append(stack.enter_context(running(command, log, REDIS_URL=url, JOB_RECORD=str(self.record), **variables)))

    def expect(self, condition, problem):
        assert condition, f"{self.library}: {problem}\n{self.log.read_text(errors='replace')[-6000:]}"

    def submit_up_to(self, count):
        for first in range(self.submitted, count, JOBS_PER_LINE):
            self.processes[0].stdin.write(f"{list(range(first, count)[:JOBS_PER_LINE])}\n".encode())
        self.submitted = count
        # Setup is not a stall: installing the packages of another library can take minutes.
        self.progress = (self.progress[0], time.monotonic())

    def executed(self):
        return [int(line) for line in self.record.read_text().split("\n")[:-1]]

    def is_done(self):
        self.expect(all(process.poll() is None for process in self.processes), "a process has exited")
        executed = set(self.executed())
        missing = sorted(set(range(self.submitted)) - executed)
        if not missing or len(executed) > self.progress[0]:
            self.progress = (len(executed), time.monotonic())
        self.expect(time.monotonic() < self.progress[1] + STALL_S, f"{len(missing)} jobs are lost or stuck, first {missing[:20]}")
        return not missing

    def finish(self):
        self.processes[0].stdin.close()
        self.expect(self.processes[0].wait(STALL_S) == 0, "the producer failed")


def await_jobs(applications, seconds):
    deadline = time.monotonic() + seconds
    while pending := [application for application in applications if not application.is_done()]:
        if time.monotonic() > deadline:
            break
        time.sleep(0.2)
    return not pending


def inspect(gateway, database, *command):
    try:
        with gateway.client(timeout=INSPECTION_TIMEOUT_S) as client:
            reply = client.pipeline([("SELECT", database), command])[1]
    except OSError as error:
        reply = error
    return f"{' '.join(command)}: {reply.decode(errors='replace') if isinstance(reply, bytes) else reply}"[:REPORT_CHARACTERS]


@contextlib.contextmanager
def reporting_state(gateways, applications):
    """After a failure, prints what distinguishes a lost job from a stuck client or gateway."""
    try:
        yield
    except AssertionError:
        for gateway in gateways:
            print(f"Gateway on port {gateway.port}:", gateway.log()[-REPORT_CHARACTERS:], inspect(gateway, 0, "CLIENT", "LIST"), sep="\n")
        for database, application in enumerate(applications):
            print(f"{application.library} (database {database}) ran {len(set(application.executed()))} of {application.submitted} jobs.",
                  inspect(gateways[0], database, "KEYS", "*"), flush=True)
        raise


def process_jobs(libraries, jobs, workers, **variables):
    """Runs the libraries at once, each in a database of its own. Raises AssertionError if a job is lost."""
    with TwoGroups() as cluster, Gateway(cluster) as one, Gateway(cluster) as other, contextlib.ExitStack() as stack:
        gateways = [one] + [other] * workers
        applications = [Application(stack, library, [url_of(gateway, database) for gateway in gateways], variables)
                        for database, library in enumerate(libraries)]
        stack.enter_context(reporting_state([one, other], applications))
        for application in applications:
            application.submit_up_to(1)
        await_jobs(applications, float("inf"))  # the faults must not be over before the workers have started
        began = time.monotonic()
        for batch in range(1, BATCHES + 1):
            for application in applications:
                application.submit_up_to(jobs * batch // BATCHES)
            cluster.next_fault()
            while not await_jobs(applications, FAULT_INTERVAL_S):
                cluster.next_fault()
        seconds, faults = time.monotonic() - began, ", ".join(f"{count} {name}" for name, count in cluster.faults.items())
        for application in applications:
            application.finish()
            duplicates = len(application.executed()) - jobs
            print(f"{application.library}: {jobs} jobs in {seconds:.0f} s, none lost, {duplicates} duplicates, {faults}", flush=True)
