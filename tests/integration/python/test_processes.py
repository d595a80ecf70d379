"""Clients in processes that fork, get Ctrl-C or use greenlets.

    test_processes.py BIN_DIR [unittest's arguments]

Needs PYTHONPATH, SHARDKV_LIBRARY and FORK_USER. FORK_ROUNDS makes the C test longer.
"""
import contextlib
import http.client
import os
import signal
import socket
import subprocess
import sys
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from checks import run_tests
from cluster import Cluster, free_ports, wait_until

import shardkv

BIN_DIR = sys.argv[1]
GUARD_S = 60


class Processes(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(Cluster(BIN_DIR))
        cls.db = cls.enterClassContext(shardkv.connect(cls.cluster.controllers, timeout=GUARD_S))

    def start(self, *command, **options):
        options.setdefault("env", self.cluster.environment)
        pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
        process = self.enterContext(subprocess.Popen(command, text=True, start_new_session=True, **pipes, **options))

        def kill():
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)

        self.addCleanup(kill)
        return process

    def output(self, *command, **options):
        process = self.start(*command, **options)
        stdout, stderr = process.communicate(timeout=2 * GUARD_S)
        self.assertEqual(process.returncode, 0, stderr)
        self.assertNotIn("Traceback", stderr)
        return stdout.strip()


class Fork(Processes):
    def check_c(self, environment):
        rounds = int(os.environ.get("FORK_ROUNDS", "5"))
        self.assertEqual(int(self.output(os.environ["FORK_USER"], str(rounds), env=environment)), 20 + 20 * rounds)

    def test_c(self):
        self.check_c(self.cluster.environment)

    def test_c_with_tls_and_a_host_name(self):
        cluster = Cluster(BIN_DIR)
        certificate, key = f"{cluster.work}/cert.pem", f"{cluster.work}/key.pem"
        request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -subj /CN=server -addext"
        self.output(*request.split(), "subjectAltName=IP:127.0.0.1,DNS:localhost", "-keyout", key, "-out", certificate)
        cluster.environment |= {"SHARDKV_TLS_CA": certificate, "SHARDKV_TLS_CERT": certificate, "SHARDKV_TLS_KEY": key}
        with cluster:
            self.check_c(cluster.environment | {"SHARDKV_CONTROLLERS": cluster.controllers.replace("127.0.0.1", "localhost")})

    def test_multiprocessing_while_the_parent_works(self):
        program = """
import multiprocessing, shardkv, threading
db, stop = shardkv.connect(timeout=60), threading.Event()
def busy():
    with shardkv.connect(timeout=60) as own, own.watch("busy") as watch:
        while not stop.is_set():
            assert db.incr("busy") == int(next(watch).value)
def work(_):
    assert not lock.held and not db.lock("pool").acquire(wait=0)
    lock.release()
    with shardkv.connect() as own:
        return own.incr("pool"), db.incr("pool")
thread = threading.Thread(target=busy)
thread.start()
with db.lock("pool", ttl=60) as lock, multiprocessing.get_context("fork").Pool(3, maxtasksperchild=1) as pool:
    print(sorted(sum(pool.map(work, range(9), 1), ())))
    db.txn(lock.guard)
stop.set()
thread.join()
"""
        self.assertEqual(self.output(sys.executable, "-c", program), str(list(range(1, 19))))

    def test_asyncio_client_and_lock_in_a_child_that_exits_normally(self):
        program = """
import asyncio, os, selectors, shardkv
async def connect(): return await shardkv.connect_async(timeout=60)
async def work(): print(max(await asyncio.gather(*(db.incr("tasks") for _ in range(50)))), flush=True)
loop = asyncio.SelectorEventLoop(selectors.PollSelector())  # an exiting child would empty a shared epoll set
db = loop.run_until_complete(connect())
with shardkv.connect() as other, other.lock("exit", ttl=60) as lock:
    if os.fork() == 0:
        asyncio.run(work())
    else:
        assert os.wait()[1] == 0
        loop.run_until_complete(work())
        other.txn(lock.guard)
"""
        self.assertEqual(self.output(sys.executable, "-c", program), "50\n100")

    def test_transaction_stays_with_the_parent(self):
        program = """
import os, shardkv, sys
db = shardkv.connect(timeout=60)
def work(tx):
    tx.incr("forked")
    tx.get("unrelated")
    if os.fork() != 0:
        assert os.wait()[1] == 0
try:
    db.transact(work)
except shardkv.NotDone as error:
    assert "fork" in str(error)
    sys.exit(db.transact(lambda tx: tx.incr("forked", 10)))
print(db.get("forked"))
"""
        self.assertEqual(self.output(sys.executable, "-c", program), "11")

    def test_gunicorn_preload(self):
        Path(self.cluster.work, "web.py").write_text("""
import os, shardkv
db = shardkv.connect(timeout=60)
db.put("hits", "0")
def application(environ, start_response):
    start_response("200 OK", [])
    return [f"{db.incr('hits')} {os.getpid()}".encode()]
""")
        listener = self.enterContext(socket.create_server(("127.0.0.1", 0)))
        command = f"-m gunicorn --preload --workers 3 --max-requests 8 --bind fd://{listener.fileno()} web"
        server = self.start(sys.executable, *command.split(), cwd=self.cluster.work, pass_fds=[listener.fileno()])

        def request(_):
            with contextlib.closing(http.client.HTTPConnection(*listener.getsockname(), timeout=GUARD_S)) as connection:
                connection.request("GET", "/")
                return map(int, connection.getresponse().read().split())

        with ThreadPoolExecutor(4) as threads:
            hits, workers = zip(*threads.map(request, range(40)))
        self.assertEqual(sorted(hits), list(range(1, 41)))
        self.assertGreaterEqual(len(set(workers)), 5)
        server.terminate()
        self.assertNotRegex(server.communicate(timeout=GUARD_S)[1], "Traceback|signal (6|11)")
        self.assertEqual(server.returncode, 0)


class Green(Processes):
    def test_every_feature_cooperates(self):
        replicas = [str(server.process.pid) for server in self.cluster.data_servers()]
        for library in ("gevent", "eventlet"):
            for order in ("before", "after"):
                with self.subTest(library=library, order=order):
                    program = Path(__file__).with_name("green_user.py")
                    self.assertEqual(self.output(sys.executable, program, library, order, *replicas), "passed")


class GreenWorkers(Processes):
    APPLICATION = """
import shardkv
db = shardkv.connect(timeout=60)
db.transact(lambda tx: tx.delete("arrived"))
@db.transactional
def arrive(tx):
    tx.incr("arrived")
    return tx.get("arrived").value
def application(environ, start_response):
    with db.watch("arrived") as watch:
        number = arrive()
        next(change for change in watch if change.value == b"8")
    start_response("200 OK", [])
    return [number]
"""

    def check(self, flags, preamble=""):
        """One worker serves eight requests, each of which waits for all the others."""
        Path(self.cluster.work, "web.py").write_text(preamble + self.APPLICATION)
        listener = self.enterContext(socket.create_server(("127.0.0.1", 0)))
        command = f"-B -m gunicorn {flags} --bind fd://{listener.fileno()} web"
        server = self.start(sys.executable, *command.split(), cwd=self.cluster.work, pass_fds=[listener.fileno()])
        connections = [http.client.HTTPConnection(*listener.getsockname(), timeout=GUARD_S) for _ in range(8)]
        for connection in connections:
            connection.request("GET", "/", headers={"Connection": "close"})
        self.assertEqual(sorted(int(connection.getresponse().read()) for connection in connections), list(range(1, 9)))
        server.terminate()
        self.assertNotRegex(server.communicate(timeout=GUARD_S)[1], "Traceback|signal (6|9|11)")
        self.assertEqual(server.returncode, 0)

    def test_gevent(self):
        self.check("-k gevent")
        self.check("-k gevent --preload")
        self.check("-k gevent --preload", "import gevent.monkey; gevent.monkey.patch_all(); gevent.sleep(0)")

    def test_eventlet(self):
        self.check("-k eventlet")
        self.check("-k eventlet --preload")


PREAMBLE = """
import asyncio, shardkv, signal, threading, time
signal.signal(signal.SIGINT, signal.default_int_handler)
def pause():
    input("ready\\n")
    print("calling", flush=True)
"""
BLOCKING = PREAMBLE + "with shardkv.connect(timeout=600, open_timeout=60, outstanding_max=2) as db: pause(); {}"
ASYNC = PREAMBLE + """
async def main():
    async with shardkv.connect_async(timeout=600, open_timeout=60, outstanding_max=2) as db: pause(); await {}
asyncio.run(main())
"""


class CtrlC(Processes):
    def test_in_every_blocking_call(self):
        calls = ["put('k', 'v')", "snapshot(['a', 'b'])", "put_many(zip('abcd', 'abcd'))", "count(consistent=True)",
                 "watch('k')", "delete_prefix('k')", "lock('k').acquire()", "leader('k')",
                 "transact(lambda tx: tx.get('k'))", "transact(lambda tx: tx.put('k', 'v'))"]
        nobody = f"'127.0.0.1:{free_ports(1)[0]}', open_timeout=600"
        programs = [form.format("db." + call) for form in (BLOCKING, ASYNC) for call in calls]
        programs += [BLOCKING.format("next(db.observe('k'))"), ASYNC.format("anext(db.observe('k'))")]
        programs += [BLOCKING.format(f"shardkv.connect({nobody})"), ASYNC.format(f"shardkv.connect_async({nobody})")]
        processes = [self.start(sys.executable, "-c", program) for program in programs]
        for process in processes:
            self.assertEqual(process.stdout.readline(), "ready\n")
        with self.cluster.stopped_group():
            for process in processes:
                print(file=process.stdin, flush=True)
                self.assertEqual(process.stdout.readline(), "calling\n")
            time.sleep(0.3)  # lets the calls block; an earlier signal passes too
            for process in processes:
                process.send_signal(signal.SIGINT)
            for program, process in zip(programs, processes):
                stderr = process.communicate(timeout=GUARD_S)[1]
                self.assertEqual(process.returncode, -signal.SIGINT, program + stderr)
                self.assertEqual(stderr.splitlines()[-1], "KeyboardInterrupt", program + stderr)

    def test_no_callback_enters_a_finalizing_interpreter(self):
        program = PREAMBLE + """
async def main():
    global db
    db = await shardkv.connect_async()
    pause()
    tasks = [asyncio.create_task(db.get("k", timeout=0.2 + i / 2000)) for i in range(4000)]
    await asyncio.sleep(0)
asyncio.run(main())
raise KeyboardInterrupt
"""
        process = self.start(sys.executable, "-c", program)
        self.assertEqual(process.stdout.readline(), "ready\n")
        with self.cluster.stopped_group():
            stderr = process.communicate("\n", GUARD_S)[1]
        self.assertEqual((process.returncode, stderr.splitlines()[-1]), (-signal.SIGINT, "KeyboardInterrupt"))

    def test_exit_releases_a_lock(self):
        self.output(sys.executable, "-c", "import shardkv; assert shardkv.connect().lock('left', ttl=600).acquire()")
        wait_until(lambda: self.db.leader("left") is None, "the lock is released")


if __name__ == "__main__":
    run_tests(sys.argv[2:])
