"""What the tests of backups, exports and jobs on ordered keys share. `rows` is what the cluster should have."""
import collections
import json
import os
import random
import subprocess
import time
import unittest

from two_groups import TwoGroups

KEYS = [f"{prefix}/{number:03}" for prefix in "hop" for number in range(0, 400, 4)]
BOUNDS = ["o/100", "o/200", "o/300", "p/200"]


def parse_rows(text):
    rows = [json.loads(line) for line in text.splitlines()]
    assert len({row["key"] for row in rows}) == len(rows), "a key is repeated"
    return {row["key"]: row["value"] for row in rows}


def format_rows(rows):
    return "".join(json.dumps({"key": key, "value": value}) + "\n" for key, value in rows)


def until(seconds):
    return time.strftime("--until=%Y-%m-%d %H:%M:%S", time.gmtime(seconds)) + f".{int(seconds % 1 * 1000):03} UTC"


class BackupCase(unittest.TestCase):
    def setUp(self):
        self.cluster = self.enterContext(TwoGroups(shards=4))
        self.saved = os.path.join(self.cluster.work, "saved")
        self.random = random.Random(1)
        self.rows = {}

    def start(self, *arguments, cluster=None, program="shardctl"):
        cluster = cluster or self.cluster
        process = subprocess.Popen(["setpriv", "--pdeathsig=KILL", os.path.join(cluster.bin_dir, program), *arguments],
                                   env=cluster.environment | {"TMPDIR": cluster.work}, text=True,
                                   stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
        self.enterContext(process)
        self.addCleanup(process.kill)
        return process

    def ctl(self, *arguments, cluster=None, stdin=""):
        """Runs the command once. Returns its output, and keeps its notes in `errors`."""
        process = self.start("--timeout=60s", *arguments, cluster=cluster)
        output, self.errors = process.communicate(stdin, timeout=180)
        self.assertEqual(process.returncode, 0, (arguments, self.errors))
        return output

    def json(self, *arguments, **options):
        return json.loads(self.ctl("--json", *arguments, **options))

    def load(self, rows, *flags):
        self.rows.update(rows)
        return self.json("load", "-", "--format=jsonl", *flags, stdin=format_rows(rows))

    def write(self, prefixes="hop"):
        """Changes a third of the keys, and deletes some."""
        keys = [key for key in KEYS if key[0] in prefixes]
        keys = self.random.sample(keys, len(keys) // 3)
        self.load([(key, "".join(self.random.choices("abc", k=5))) for key in keys])
        for key in self.random.sample(sorted(self.rows), 3):
            self.ctl("delete", key)
            del self.rows[key]

    def export(self, *flags, cluster=None):
        return parse_rows(self.ctl("export", *flags, cluster=cluster))

    def part(self, prefix):
        return {key: value for key, value in self.rows.items() if key.startswith(prefix)}

    def point(self):
        """The flag that restores the present state, and that state."""
        time.sleep(0.01)
        now = time.time()
        while all(span["to_unix_ms"] < now * 1000 for span in self.json("backup", "verify", self.saved)["journal"]):
            self.assertLess(time.time(), now + 90, "the journal has stalled")
            time.sleep(0.2)
        return until(now), dict(self.rows)

    def stop_follower(self, follower):
        follower.terminate()
        errors = follower.communicate(timeout=90)[1]
        self.assertEqual(follower.returncode, 0, errors)
        self.assertNotIn("missing", errors)

    def check_word_count(self, prefix, output):
        expected = collections.Counter(word for value in self.part(prefix).values() for word in value.split())
        self.assertEqual(self.export("--prefix", output), {output + word: str(count) for word, count in expected.items()})

    def lose_snapshots(self):
        for number in (1, 2, 3):
            for group in (1, 2):
                self.cluster.server(group, number).stop()  # after SIGKILL, replaying the log could restore the views
                self.cluster.server(group, number).start()
