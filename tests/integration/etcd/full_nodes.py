"""The gateways of secure nodes during a rotation of the CA, a wrong clock and a forced recovery."""
import shutil
import subprocess
import time
import unittest
from pathlib import Path

import grpc
from etcd_client import Etcd
from etcd_gateway import EtcdNodes, etcdctl
from etcd_keyspaces import KeyspaceTest, contents
from nodes import wait_for


class Rotation(unittest.TestCase):
    def test_clients_of_the_old_ca_are_disconnected(self):
        nodes = self.enterContext(EtcdNodes())
        nodes.create()
        etcdctl(nodes.url(1), "put", "a", "1", tls=nodes.root_tls)
        old = Path(shutil.copytree(nodes.profile, nodes.work / "old"))
        client = Etcd(f"{nodes[1].host}:{nodes.port}", ca=old / "ca.pem", cert=old / "root.pem", key=old / "root.key")
        watch = client.Watch(create_request={"key": b"a"})
        self.assertTrue(watch.receive(60).created)
        nodes.ctl("cert", "rotate", "begin")
        self.assertEqual(etcdctl(nodes.url(2), "get", "a", tls=nodes.root_tls), "a\n1")
        self.assertEqual(client.Range(key=b"a").count, 1)
        nodes.ctl("cert", "rotate", "finish", "--force")
        self.assertEqual(etcdctl(nodes.url(2), "get", "a", tls=nodes.root_tls), "a\n1")
        with self.assertRaises(grpc.RpcError):
            watch.receive(60)
        with self.assertRaises(grpc.RpcError):
            client.Range(key=b"a", timeout=1)


class Faults(KeyspaceTest):
    def setUp(self):
        self.nodes = self.enterContext(EtcdNodes())

    def create(self):
        self.nodes.create(3, "--shards=4")
        self.nodes.ctl("etcd", "create", "app", f"--dir={self.nodes.work}/client")

    def connect(self, number):
        files = (self.nodes.work / "client" / name for name in ("ca.pem", "etcd-app.pem", "etcd-app.key"))
        return self.enterContext(Etcd(f"{self.nodes[number].host}:{self.nodes.port}", *files))

    def test_one_wrong_clock_expires_no_certificate_or_lease(self):
        numbers = (1, 2, 3)
        for number in numbers:
            self.nodes[number].set_faults()
        self.create()
        lease = self.connect(1).LeaseGrant(TTL=1000).ID
        watches = [self.watch(self.connect(number)) for number in numbers]
        for wrong, days in ((1, 400), (2, 400), (3, 400), (1, -400)):  # the certificate lasts a year
            self.nodes[wrong].set_faults(clock_offset_s=days * 86400)
            time.sleep(2)  # gateways check their clients every second
            for number in numbers:
                revision = self.connect(number).Put(key=b"a", lease=lease).header.revision
                self.assertEqual({watch.receive().events[0].kv.mod_revision for watch in watches}, {revision})
            self.nodes[wrong].set_faults()
            time.sleep(2)  # until the node has reported its correct clock

    def test_recovery_from_a_stale_survivor_starts_a_new_history(self):
        self.create()
        nodes, etcd = self.nodes, self.connect(1)
        lease = etcd.LeaseGrant(TTL=1000).ID
        nodes[3].kill()  # so node 1 has each acknowledged write
        contents(etcd)
        etcd.Put(key=b"saved", lease=lease)
        saved = contents(etcd)
        nodes[1].kill()
        nodes[3].start()
        contents(other := self.connect(2))
        issued = other.Put(key=b"lost").header.revision
        nodes[2].kill()
        nodes[3].kill()
        nodes[1].start()
        self.recover()
        self.assert_new_history(etcd, saved, issued)
        self.check_revocation(etcd, lease)

    def test_recovery_beneath_a_running_gateway_cancels_its_watches(self):
        self.create()
        etcd = self.connect(1)
        lease = etcd.LeaseGrant(TTL=1000).ID
        self.nodes[3].kill()
        contents(etcd)
        issued = etcd.Put(key=b"saved", lease=lease).header.revision
        saved, watch = contents(etcd), self.watch(etcd)
        self.nodes[2].kill()
        self.recover()
        self.assert_new_history(etcd, saved, issued, watch)
        self.check_revocation(etcd, lease)

    def recover(self):
        """Gives up nodes 2 and 3."""
        nodes = self.nodes
        wait_for(lambda: len(nodes[1].replicas()) == len(nodes[1].stored()), "the survivor runs its replicas")
        subprocess.run([nodes.bin / "shardkv", "node", "recover", f"--data={nodes[1].data}", "--confirm=recover",
                        f"--lost={nodes[2].host},{nodes[3].host}"], env=nodes.environment, timeout=300, check=True)

    def check_revocation(self, etcd, lease):
        watch = self.watch(etcd)
        etcd.LeaseRevoke(ID=lease)
        self.assertEqual([event.kv.key for event in watch.receive().events], [b"saved"])
        self.assertEqual(contents(etcd), [])


if __name__ == "__main__":
    unittest.main()
