"""Keyspaces that run out of quota or memory, on three secure nodes."""
import json
import unittest

import grpc
from etcd_client import Etcd, prefix
from etcd_gateway import EtcdNodes
from log_case import COMPACTED, FULL, LONG, alarms, error_of
from nodes import wait_for


class FullKeyspaces(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.nodes = cls.enterClassContext(EtcdNodes())
        config = f"{cls.nodes.work}/etcd.conf"
        with open(config, "w", encoding="utf-8") as file:
            file.write("memory = 64MiB\ntimeout = 30s\n")
        for machine in cls.nodes.machines.values():
            machine.flags.append(f"--etcd-config={config}")
        cls.nodes.create(3, "--shards=4")

    def create(self, name, *flags):
        """Returns a client of each gateway."""
        made = json.loads(self.nodes.ctl("etcd", "create", name, f"--dir={self.nodes.work}/certs", "--json", *flags))
        files = made["ca"], made["certificate"], made["key"]
        clients = [self.enterContext(Etcd(self.nodes.url(node).removeprefix("https://"), *files)) for node in (1, 2, 3)]
        for client in clients:
            wait_for(lambda client=client: not error_of(client.Range, key=b"a"), "the keyspace is served")
        return clients

    def listed(self, name):
        [row] = json.loads(self.nodes.ctl("etcd", "list", name, "--json"))["keyspaces"]
        return row["state"], row["retention"]

    def test_a_full_quota_compacts_instead_of_refusing(self):
        clients = self.create("auto", "--quota=1MiB")
        number = 0
        while error_of(clients[0].Range, key=b"k", revision=1) != COMPACTED:
            number += 1
            self.assertLess(number, 2000)
            last = clients[number % 3].Put(key=b"k", value=bytes(60_000)).header.revision
        self.assertEqual(clients[0].Range(key=b"k", revision=last - 2).kvs[0].version, number - 2)
        self.assertEqual((alarms(clients[0]), self.listed("auto")), ([], ("ready", "auto")))

    def test_every_gateway_reports_a_quota_that_live_keys_fill(self):
        first, second, third = self.create("live", "--quota=256KiB")
        errors = (error_of(first.Put, key=b"k%d" % i, value=bytes(60_000)) for i in range(2000))
        self.assertEqual(next(filter(None, errors)), FULL)
        self.assertEqual((alarms(first), alarms(second), self.listed("live")), ([1], [1], ("full", "auto")))
        third.DeleteRange(**prefix(b"k"))
        third.Put(key=b"k", value=bytes(60_000))
        self.assertEqual(alarms(first), [])

    def test_a_backup_keeps_the_retention(self):
        self.create("saved", "--retention=36h")
        self.create("saved")
        self.nodes.ctl("backup", f"{self.nodes.work}/saved", "--keyspace=saved")
        self.nodes.ctl("etcd", "delete", "saved", "--yes")
        self.nodes.ctl("restore", f"{self.nodes.work}/saved")
        self.assertEqual(self.listed("saved"), ("ready", "36h"))

    def test_a_full_keyspace_leaves_memory_to_another(self):
        greedy, other = self.create("greedy", "--retention=manual")[0], self.create("other")[0]
        with self.assertRaisesRegex(grpc.RpcError, FULL):
            for _ in range(400):
                greedy.Put(key=b"k" + LONG)
        self.assertEqual((error_of(greedy.Range, key=b"a", revision=1), alarms(greedy)), ("", [1]))
        for number in range(4):
            other.Put(key=b"%d" % number + LONG * 5)
        self.assertEqual(alarms(other), [])
        self.nodes.ctl("etcd", "delete", "greedy", "--yes")


if __name__ == "__main__":
    unittest.main()
