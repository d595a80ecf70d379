"""Gets, puts and scans of ordered keys, alone and together with hashed ones."""
import contextlib
import itertools
import os
import random
import re
import signal
import socket
import struct
import subprocess
import sys
import unittest
from concurrent.futures import ThreadPoolExecutor

import ordered
from cluster import CLUSTER, wait_until
from key_value_api import KeyValue
from processes import freeze
from two_groups import TwoGroups

import shardkv

STALE_CLIENTS = """
import shardkv
db = [shardkv.connect(timeout=60) for _ in range(6)]
input("connected\\n")
assert db[0].get("stale/x").value == b"v"
db[1].append("stale/x", "1")
db[2].append("stale2/a", "2")
rows = [(b"stale/a", b"v"), (b"stale/x", b"v1"), (b"stale1", b"v"), (b"stale2/a", b"v2"), (b"stale3", b"v")]
assert [row[:2] for row in db[3].scan(prefix="stale")] == rows
assert [row[:2] for row in db[4].scan(prefix="stale", reverse=True)] == rows[::-1]
assert db[5].get("stale2/a", max_staleness=0.001).value in (b"v", b"v2")
"""


class Measured(TwoGroups):
    def __init__(self):
        super().__init__(metrics=True)

    def scan_calls(self):
        text = "".join(server.scrape() for server in self.data_servers())
        return sum(map(int, re.findall(r'rpc_calls_total\{method="[^"]*Kv.Scan",outcome="ok"\} (\d+)', text, re.IGNORECASE)))


def bytes_received_from(address):
    """On this process's connections: tcp_info.tcpi_bytes_received."""
    total = 0
    for number in os.listdir("/proc/self/fd"):
        with contextlib.suppress(OSError), socket.fromfd(int(number), socket.AF_INET6, socket.SOCK_STREAM) as connection:
            info = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 136)
            if address.endswith(f":{connection.getpeername()[1]}"):
                total += struct.unpack_from("Q", info, 128)[0]
    return total


def keys_of(rows):
    return [row.key for row in rows]


class Routing(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(Measured())
        cls.db = cls.enterClassContext(shardkv.connect(cls.cluster.controllers, cluster=CLUSTER, timeout=60))

    def make_ranges(self, prefix, *bounds):
        ordered.add(self.cluster, prefix)
        for bound in bounds:
            ordered.split(self.cluster, bound)
        if bounds:
            ordered.move(self.cluster, bounds[0])

    def test_scans_agree_with_a_sorted_list(self):
        self.make_ranges(b"zb", b"zbm", b"zbm\0", b"zbn", b"zbo")
        self.make_ranges(b"zc")
        self.make_ranges(b"\xff", b"\xffm")
        heads = (b"za", b"zb", b"zbl", b"zbm", b"zc", b"zd", b"\xfe", b"\xff")
        tails = (b"", b"\0", b"a", b"{t}", b"x{t}1", b"\xff" * 4096)
        keys = sorted({(head + tail)[:4096] for head in heads for tail in tails})
        self.db.put_many({key: key[:9] for key in keys})
        rng = random.Random(1)
        for turn in range(200):
            start, end = rng.choice([b"z", rng.choice(keys)]), rng.choice([None, rng.choice(keys)])
            prefix, tag = rng.choice([b"", b"", rng.choice(heads)]), rng.choice([None, None, None, "t"])
            options = {"start": start, "end": end, "prefix": prefix, "tag": tag, "reverse": rng.random() < 0.5,
                       "consistent": turn % 10 == 0, "bytes_max": rng.choice([0, 1])}
            expected = sorted((key for key in keys if key >= start and (not end or key < end) and key.startswith(prefix)
                               and (not tag or b"{t}" in key)), reverse=options["reverse"])
            limit = rng.randint(1, 20)
            first = self.db.scan(limit=limit, **options)
            self.assertEqual([row[:2] for row in first], [(key, key[:9]) for key in expected[:limit]], turn)
            self.assertEqual(keys_of(self.db.scan(cursor=first.cursor, **options)), expected[limit:], turn)
        whole = self.db.scan(start="z")
        self.assertEqual(keys_of(whole), keys)
        self.assertEqual(whole.changed, 0)

    def test_short_scan_is_one_call(self):
        self.make_ranges("short/", "short/200")
        keys = [b"short/%03d" % number for number in range(400)]
        self.db.put_many(dict.fromkeys(keys, "v"))
        before = self.cluster.scan_calls()
        for at in (0, 77, 150, 200, 350):
            self.assertEqual(keys_of(self.db.scan(start=keys[at], limit=50)), keys[at:at + 50])
        self.assertEqual(keys_of(self.db.scan(end=keys[200], reverse=True, limit=100)), keys[100:200][::-1])
        self.assertEqual(keys_of(self.db.scan(start=keys[190], limit=50)), keys[190:240])  # two ranges
        self.assertEqual(self.cluster.scan_calls() - before, 8)

    def test_concurrent_scans_get_their_own_rows(self):
        """They share calls. Some large pages do not fit, and some ranges have just changed."""
        self.make_ranges("many/")
        rows = [(b"many/%03d" % number, bytes([number]) * (900_000 if number == 50 else 9)) for number in range(100)]
        self.db.put_many(rows)

        def check(at):
            self.assertTrue([row[:2] for row in self.db.scan(start=rows[at][0], limit=10)] == rows[at:at + 10], at)

        with ThreadPoolExecutor(48) as pool, ordered.Churn(self.cluster, ["many/030", "many/070"]) as churn:
            while not churn.has_done():
                list(pool.map(check, range(90)))

    def test_appends_and_scans_during_splits_and_merges(self):
        self.make_ranges("churn/")
        keys = [b"churn", *(b"churn/%03d" % number for number in range(200)), b"churn0"]
        self.db.put_many(dict.fromkeys(keys, ""))
        paused = [self.db.scan(prefix="churn", bytes_max=1, consistent=consistent) for consistent in (False, True)]
        for scan in paused:
            self.assertEqual(keys_of(itertools.islice(scan, 10)), keys[:10])
        cursor, value = paused[0].cursor, b""
        with ordered.Churn(self.cluster, keys[20:200:30]) as churn:
            while not churn.has_done(2):
                batch = self.db.batch()
                for key in keys:
                    batch.append(key, "x")
                batch.run()
                value += b"x"
                reverse = len(value) % 2 == 0
                rows = [row[:2] for row in self.db.scan(prefix="churn", reverse=reverse, bytes_max=len(value) % 3)]
                self.assertEqual(rows, [(key, value) for key in sorted(keys, reverse=reverse)])
        self.assertEqual(keys_of(paused[0]), keys[10:])
        self.assertEqual([row[:2] for row in paused[1]], [(key, b"") for key in keys[10:]])
        self.assertEqual(keys_of(self.db.scan(prefix="churn", cursor=cursor)), keys[10:])

    def test_calls_wait_while_a_prefix_is_added(self):
        self.db.put_many({"new": "v", "new0": "v"})
        with ThreadPoolExecutor() as pool:
            added = pool.submit(ordered.add, self.cluster, "new/")
            while not added.done():
                self.assertIsNone(self.db.get("new/a"))
                self.db.delete("new/a")
                self.assertEqual(keys_of(self.db.scan(prefix="new")), [b"new", b"new0"])
            added.result()

    def test_key_value_service_and_shardctl(self):
        api = KeyValue(self.cluster.replicas[0])
        self.addCleanup(api.close)
        api("Put", key=b"api", value=b"v")
        self.make_ranges("api/", "api/m")
        api("Put", key=b"api/a", value=b"1")
        self.cluster.must("put", "api/x", "2")
        self.assertEqual(self.cluster.must("get", "api/a").strip(), "1")
        keys = [entry.key.decode() for page in api.stream("Scan", prefix=b"api") for entry in page.entries]
        self.assertEqual(keys, ["api", "api/a", "api/x"])
        self.assertEqual(self.cluster.must("ls", "api", "--keys-only").split(), keys)

    def test_update_omits_the_rest_of_the_map(self):
        def received():
            number = ordered.ctl(self.cluster, "query")["number"]
            wait_until(lambda: self.db.stats()["config_number"] >= number, "the client has the newest config")
            return bytes_received_from(self.cluster.controllers)

        self.make_ranges("l" * 4000)  # 16,000 bytes of bounds
        before = received()
        self.make_ranges("update/", "update/m")
        self.assertIn(received() - before, range(1, 16000))

    def test_stale_clients_need_no_controller(self):
        cluster = self.cluster
        self.make_ranges("stale/")
        child = self.enterContext(subprocess.Popen([sys.executable, "-c", STALE_CLIENTS], env=cluster.environment,
                                                   stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        self.addCleanup(child.kill)
        self.assertEqual(child.stdout.readline(), b"connected\n")
        freeze(child)
        cluster.controller.kill()  # closes their config watches
        cluster.controller.start()
        self.make_ranges("stale/", "stale/m")
        self.make_ranges("stale2/")
        self.db.put_many(dict.fromkeys(["stale/a", "stale/x", "stale1", "stale2/a", "stale3"], "v"))
        cluster.controller.kill()
        self.addCleanup(cluster.controller.start)
        child.send_signal(signal.SIGCONT)
        child.communicate(b"\n", timeout=120)
        self.assertEqual(child.returncode, 0)


if __name__ == "__main__":
    unittest.main()
