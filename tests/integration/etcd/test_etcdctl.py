"""Debian's etcdctl against two gateways of one keyspace."""
import json
import subprocess
import tempfile
import unittest
from pathlib import Path

from etcd_gateway import ENVIRONMENT, Gateway, etcdctl_command, gateways
from nodes import wait_for


class Etcdctl(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster, [cls.a, cls.b] = cls.enterClassContext(gateways(2))

    def spawn(self, gateway, *arguments):
        """Returns the process, and a function that gives the words that it has printed."""
        out = self.enterContext(tempfile.NamedTemporaryFile())
        process = self.enterContext(subprocess.Popen(etcdctl_command(gateway.url, *arguments), env=ENVIRONMENT, stdout=out))
        self.addCleanup(process.kill)
        return process, lambda: Path(out.name).read_text().split()

    def put(self, key, value):
        return json.loads(self.a.etcdctl("put", key, value, "-wjson"))["header"]["revision"]

    def keys(self, prefix):
        return self.b.etcdctl("get", "--prefix", "--keys-only", prefix).split()

    def test_keys_and_compaction(self):
        first = self.put("k/1", "old")
        self.put("k/1", "b")
        last = self.put("k/2", "a")
        self.assertEqual(self.b.etcdctl("get", "--prefix", "k/", "--sort-by=VALUE").split(), ["k/2", "a", "k/1", "b"])
        self.assertEqual(self.b.etcdctl("get", "k/1", f"--rev={first}"), "k/1\nold")
        self.a.etcdctl("compaction", last)
        self.assertIn("has been compacted", self.b.etcdctl("get", "k/1", f"--rev={first}", check=False).stderr)
        self.assertEqual(self.b.etcdctl("del", "--prefix", "k/"), "2")

    def test_txn(self):
        script = 'create("t") = "0"\n\nput t new\n\nget t\n\n'
        self.assertEqual(self.a.etcdctl("txn", stdin=script).split(), ["SUCCESS", "OK"])
        self.assertEqual(self.b.etcdctl("txn", stdin=script).split(), ["FAILURE", "t", "new"])

    def test_watch(self):
        _, words = self.spawn(self.b, "watch", "--prev-kv", "w", f"--rev={self.put('w', 'v')}")
        wait_for(words, "the past event arrives")
        self.a.etcdctl("del", "w")
        wait_for(lambda: words() == ["PUT", "w", "v", "DELETE", "w", "v", "w"], "the deletion arrives")

    def test_leases(self):
        lease = self.a.etcdctl("lease", "grant", 600).split()[1]
        self.b.etcdctl("put", "leased", "v", f"--lease={lease}")
        self.assertIn("keepalived with TTL(600)", self.b.etcdctl("lease", "keep-alive", "--once", lease))
        self.assertIn("attached keys([leased])", self.a.etcdctl("lease", "timetolive", "--keys", lease))
        self.assertIn(lease, self.b.etcdctl("lease", "list"))
        self.a.etcdctl("lease", "revoke", lease)
        self.assertEqual(self.keys("leased"), [])

    def hand_over(self, first_arguments, second_arguments):
        holder, held = self.spawn(self.a, *first_arguments)
        wait_for(held, "the first client wins")
        _, followed = self.spawn(self.b, *second_arguments)
        wait_for(lambda: len(self.keys(first_arguments[1])) == 2, "the second client waits")
        self.assertEqual(followed(), [])
        holder.terminate()
        wait_for(followed, "the second client wins")

    def test_lock(self):
        self.hand_over(["lock", "mutex", "--ttl=600"], ["lock", "mutex", "--ttl=600"])

    def test_elect(self):
        _, observed = self.spawn(self.b, "elect", "--listen", "vote")
        self.hand_over(["elect", "vote", "one"], ["elect", "vote", "two"])
        wait_for(lambda: observed()[-1:] == ["two"], "the observer sees the new leader")

    def test_make_mirror(self):
        mirror = self.enterContext(Gateway(self.cluster, "--keyspace=mirror"))
        self.put("m/1", "a")
        self.spawn(self.b, "make-mirror", "--prefix=m/", "--dest-prefix=m/", mirror.address)
        wait_for(lambda: mirror.etcdctl("get", "--prefix", "") == "m/1\na", "the mirror has the old key")
        self.put("m/2", "b")
        self.a.etcdctl("del", "m/1")
        wait_for(lambda: mirror.etcdctl("get", "--prefix", "") == "m/2\nb", "the mirror has the changes")

    def test_status_of_an_empty_keyspace_has_no_zeros(self):
        empty = self.enterContext(Gateway(self.cluster, "--keyspace=empty"))
        status = json.loads(empty.etcdctl("endpoint", "status", "-wjson"))[0]["Status"]
        for field in ("dbSize", "dbSizeInUse", "leader", "raftIndex", "raftAppliedIndex", "raftTerm"):
            self.assertGreater(status.get(field, 0), 0, field)

    def test_version_satisfies_kubeadm_and_promises_no_later_api(self):
        version = json.loads(self.a.etcdctl("endpoint", "status", "-wjson"))[0]["Status"]["version"]
        self.assertTrue([3, 5, 24] <= [int(part) for part in version.split(".")] < [3, 6], version)

    def test_administration(self):
        self.a.etcdctl("endpoint", "health")
        self.assertIn("3.5.", self.a.etcdctl("endpoint", "status"))
        self.assertIn(self.a.url, self.a.etcdctl("member", "list"))
        self.assertIn("Unimplemented", self.a.etcdctl("user", "list", check=False).stderr)


if __name__ == "__main__":
    unittest.main()
