"""An importer that follows, a writer of all types, and an independent comparison."""
import contextlib
import os
import random
import select
import signal
import socket
import socketserver
import subprocess
import tempfile
import threading
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from cluster import Cluster, wait_until
from dataset import READERS, differing_keys, pairs
from redis_gateway import BIN_DIR, Error, Gateway, Redis

PROGRAM = os.environ.get("SHARDKV_REDIS_PROGRAM", f"{BIN_DIR}/shardkv-redis")
PROMPT = ("--repl-diskless-sync-delay", "0")
LIBRARY = "#!lua name={0}\nredis.register_function('{0}', function() return 7 end)"
# `#` is a random digit. A source ignores the commands that it lacks.
WRITES = """INCR count; APPEND text# #; SET plain# # EX 9000; SETEX plain# 8000 #; GETEX plain# PERSIST; EXPIRE text# 7000; DEL plain#
INCRBYFLOAT float 0.#; SETBIT bits ### 1; RENAME plain# plain#; COPY text# plain# REPLACE; MOVE plain# 3; SET plain# # NX GET
RPUSH list# # #; LPOP list#; LMOVE list# list# LEFT RIGHT; SORT list# STORE sorted; SADD set# # ## ###; SPOP set# 2
SUNIONSTORE union set# set#; HSET hash# f# #; HINCRBYFLOAT hash# f# 1.5; HDEL hash# f#; ZINCRBY zset# 0.# m#; ZPOPMIN zset#
GEOADD places # # p#; PFADD visits# ###; PFCOUNT visits#; PFMERGE visits0 visits#; PUBLISH news #; XADD events * f #
XADD events MAXLEN ~ 20 LIMIT 500 * f #; XTRIM events MAXLEN ~ 10; XGROUP CREATE events g# 0 MKSTREAM; XGROUP DELCONSUMER events g# c#
XREADGROUP GROUP g# c# COUNT 2 STREAMS events >; XREADGROUP GROUP g# c# NOACK COUNT 1 STREAMS events >; XAUTOCLAIM events g# c# 0 0 COUNT 2
EVAL return{redis.call('incr','count'),redis.call('spop','set#')} 0; HEXPIRE hash# 900# FIELDS 2 f# f#; HPERSIST hash# FIELDS 1 f#
HSETEX hash# FNX EX 9000 FIELDS 1 f# #; HGETEX hash# EX 8000 FIELDS 1 f#; HGETDEL hash# FIELDS 1 f#; SET plain# # IFEQ #
MSETEX 2 plain# # plain# # EX 9000; DELIFEQ plain# #; HINCRBY hash# f# 1
DELEX plain#; INCREX limit# EX 9000; XDELEX events KEEPREF IDS 1 #; XADD events KEEPREF MAXLEN 30 * f #; XTRIM events MAXLEN 25 DELREF
BITOP DIFF bits2 bits text#; HSETEX hash# FIELDS 1 f# # EX 9000; HEXPIRE hash# 950# FIELDS 1 f# GT""".replace("\n", ";").split(";")


def address(server):
    return f"127.0.0.1:{server.port}"


@contextlib.contextmanager
def rewriting(server, old, new):
    """Yields the address of a proxy that replaces these bytes in both directions."""
    def relay(client, *_):
        with socket.create_connection(("127.0.0.1", server.port)) as upstream, contextlib.suppress(ConnectionError):
            peers = {client: upstream, upstream: client}
            while (ready := select.select(list(peers), [], [], 120)[0]) and (data := ready[0].recv(1 << 20)):
                peers[ready[0]].sendall(data.replace(old, new))

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), relay) as listener:
        listener.daemon_threads = True
        threading.Thread(target=listener.serve_forever, args=[0.02]).start()
        try:
            yield f"127.0.0.1:{listener.server_address[1]}"
        finally:
            listener.shutdown()


def random_writes(rng, count):
    return ["".join(str(rng.randrange(10)) if c == "#" else c for c in text).split() for text in rng.choices(WRITES, k=count)]


@contextlib.contextmanager
def writing(server):
    stop, rng = threading.Event(), random.Random(1)

    def write():
        with server.client() as client:
            client.pipeline(random_writes(rng, 1500))
            while not stop.wait(0.02):
                client.pipeline([*random_writes(rng, 10), ("MULTI",), ("INCR", "debit"), ("INCR", "credit"), ("EXEC",)])

    with ThreadPoolExecutor() as pool:
        writer = pool.submit(write)
        try:
            yield
        finally:
            stop.set()
        writer.result()


def read_value(client, key):
    kind = client("TYPE", key)
    if kind == "stream":
        groups = [pairs(group) for group in client("XINFO", "GROUPS", key)]
        return client("XRANGE", key, "-", "+"), [
            (group[b"name"], group[b"last-delivered-id"],
             [(id_, owner, count) for id_, owner, _, count in client("XPENDING", key, group[b"name"], "-", "+", 10**6)]) for group in groups]
    value = READERS[kind](client, key)
    if kind == "hash":
        deadlines = client("HPEXPIRETIME", key, "FIELDS", len(value), *sorted(value))
        return value, [-1] * len(value) if isinstance(deadlines, Error) else deadlines
    return value[16:] if kind == "string" and value.startswith(b"HYLL") else value


def contents(*clients, expiry=lambda client, key: client("PEXPIRETIME", key)):
    found = {}
    for client in clients:
        for db in reversed(range(16)):
            if client("SELECT", db) == "OK":
                found |= {(db, key): (read_value(client, key), expiry(client, key)) for key in client("KEYS", "*")}
        if isinstance(libraries := client("FUNCTION", "LIST", "WITHCODE"), list):
            found |= {(16, pairs(library)[b"library_code"]): True for library in libraries}
    return found


def info(client, section):
    return dict(line.split(":", 1) for line in client("INFO", section).decode().splitlines() if ":" in line)


def replayed_offset(target, history):
    """From the checkpoint, where a varint follows the replication ID. -1: there is none."""
    state = target("IMPORT", "STATE")
    offset = 0
    for index, byte in enumerate(state.partition(history.encode())[2] if isinstance(state, bytes) else b""):
        offset |= (byte & 0x7F) << 7 * index
        if byte < 0x80:
            return offset if offset < 2**63 else -1
    return -1


def await_replay(source, target):
    goal, deadline = info(source, "replication"), time.monotonic() + 120
    while replayed_offset(target, goal["master_replid"]) < int(goal["master_repl_offset"]):
        assert time.monotonic() < deadline, "the import does not catch up"
        time.sleep(0.02)


class Follower(contextlib.AbstractContextManager):
    def __init__(self, *flags):
        quiet = [] if any(flag.startswith("--quiet-time") for flag in flags) else ["--quiet-time=100ms"]
        self.directory = tempfile.TemporaryDirectory()
        self.log = Path(self.directory.name, "log")
        with self.log.open("w") as log:
            self.process = subprocess.Popen(["setpriv", "--pdeathsig=KILL", PROGRAM, "import", "--follow", *flags, *quiet],
                                            stdout=log, stderr=log)

    def __exit__(self, *error):
        self.kill()
        self.directory.cleanup()

    def kill(self):
        self.process.kill()
        self.process.wait()

    def await_text(self, text, count=1):
        deadline = time.monotonic() + 120
        while self.log.read_text().count(text) < count and self.process.poll() is None and time.monotonic() < deadline:
            time.sleep(0.01)
        assert self.log.read_text().count(text) >= count, self.log.read_text()
        return self

    def cut_over(self, code=0):
        self.process.send_signal(signal.SIGUSR1)
        assert self.process.wait(150) == code, self.log.read_text()
        return self.log.read_text()


class FollowTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(Cluster(BIN_DIR))

    def setUp(self):
        self.prefix = f"{random.getrandbits(48):x}:"
        self.gateway = self.enterContext(Gateway(self.cluster, f"--key-prefix={self.prefix}"))
        self.target = self.enterContext(self.gateway.client())

    def start_replica(self, primary, *flags, version=None):
        server = self.enterContext(Redis(*PROMPT, "--replicaof", "127.0.0.1", str(primary.port), *flags, version=version))
        client = self.enterContext(server.client())
        wait_until(lambda: info(client, "replication")["master_link_status"] == "up", "the replica has synchronized")
        return server, client

    def start_source(self, *flags, version=None):
        self.redis = self.enterContext(Redis(*PROMPT, *flags, version=version))
        self.source = self.enterContext(self.redis.client())

    def follow(self, *flags):
        return self.enterContext(Follower(f"--from={address(self.redis)}", f"--to={address(self.gateway)}", *flags)).await_text("following")

    def run_import(self, code, *flags, source=None):
        done = subprocess.run([PROGRAM, "import", source or f"--from={address(self.redis)}", f"--to={address(self.gateway)}", *flags],
                              stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=300, check=False)
        self.assertEqual(done.returncode, code, done.stdout)
        return done.stdout

    def put_row(self, name, value):
        """Writes around the gateway."""
        self.cluster.ctl("put", "--hex", (self.prefix + name).encode().hex(), value.hex()).check_returncode()

    def sync(self, *sources):
        for source in sources or [self.source]:
            await_replay(source, self.target)

    def assert_copied(self, *sources, **options):
        with self.gateway.client() as target:
            self.assertEqual(differing_keys(contents(*sources or [self.source], **options), contents(target, **options)), [])
