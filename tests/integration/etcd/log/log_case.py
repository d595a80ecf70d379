"""Shared by the tests of a keyspace's log."""
import contextlib
import http.client
import itertools
import re
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor

import grpc
from etcd_client import Etcd, prefix
from etcd_gateway import Gateway
from nodes import wait_for
from server_process import free_ports

ROWS = "etcd:{default}"
FULL = "etcdserver: mvcc: database space exceeded"
COMPACTED = "etcdserver: mvcc: required revision has been compacted"
LONG = bytes(100_000)  # with --memory=64MiB, the indexes have room for 140 such keys


def error_of(method, **fields):
    try:
        method(**fields)
    except grpc.RpcError as error:
        return error.details()
    return ""


def fill(client, start, count, value=b"v"):
    for first in range(0, count, 100):
        client.Txn(success=[{"request_put": {"key": b"%s%06d" % (start, i), "value": value}} for i in range(first, first + 100)])


def state(client):
    return list(client.Range(**prefix(b"")).kvs)


def compact(client):
    client.Compact(revision=client.Put(key=b"last").header.revision)


def alarms(client):
    return [alarm.alarm for alarm in client.Alarm().alarms]


def page(client, path):
    with contextlib.closing(http.client.HTTPConnection(client.gateway.address, timeout=30)) as connection:
        connection.request("GET", path)
        response = connection.getresponse()
        return response.status, response.read().decode()


def metric(client, name):
    with contextlib.closing(http.client.HTTPConnection(client.metrics, timeout=30)) as connection:
        connection.request("GET", "/metrics")
        return int(re.search(rf"(?m)^\w*etcd_{name}(?:_count|_total)?\b\S* (\d+)", connection.getresponse().read().decode())[1])


class LogCase(unittest.TestCase):
    """A subclass sets `cluster`."""

    def connect(self, *flags, timeout="30s"):
        """Starts a gateway, and returns its client."""
        metrics = f"127.0.0.1:{free_ports(1)[0]}"
        gateway = self.enterContext(Gateway(self.cluster, f"--metrics={metrics}", f"--timeout={timeout}", *flags))
        client = self.enterContext(Etcd(gateway.address))
        client.gateway, client.metrics = gateway, metrics
        wait_for(lambda: not error_of(client.Range, key=b"a", count_only=True), "the keyspace is open")
        return client

    def ctl(self, *arguments):
        done = self.cluster.ctl(*arguments)
        self.assertEqual(done.returncode, 0, done.stderr)
        return done.stdout

    def damage(self, *arguments):
        done = self.cluster.ctl_as_gateway(*arguments)
        self.assertEqual(done.returncode, 0, done.stderr)

    def rows(self, kind):
        return int(self.ctl("count", ROWS + kind).split()[0].replace(",", ""))

    @contextlib.contextmanager
    def load(self, clients, threads=4):
        """Puts distinct keys, and checks each one afterwards. Yields a function that waits for progress."""
        revisions, counts, stop = {}, dict.fromkeys(clients, 0), threading.Event()
        numbers = itertools.count()

        def write(client):
            while not stop.is_set():
                key = b"load/%d" % next(numbers)
                revisions[key] = client.Put(key=key, value=key).header.revision
                counts[client] += 1

        def progress(among=clients, puts=50):
            before = dict(counts)
            wait_for(lambda: all(counts[client] >= before[client] + puts for client in among), "each gateway writes")

        with ThreadPoolExecutor(len(clients) * threads) as pool:
            writers = [pool.submit(write, client) for client in clients * threads]
            try:
                yield progress
            finally:
                stop.set()
                for writer in writers:
                    writer.result()
        self.assertEqual(sorted(revisions.values()), list(range(2, 2 + len(revisions))))
        expected = [(key, key, 1, revision) for key, revision in sorted(revisions.items())]
        for client in clients:
            self.assertEqual([(kv.key, kv.value, kv.version, kv.mod_revision) for kv in state(client)], expected)
