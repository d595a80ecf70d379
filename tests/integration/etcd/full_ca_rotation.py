"""A node's gateway follows a rotation of the CA, and disconnects the clients of the old one."""
import shutil
import unittest
from pathlib import Path

import grpc
from etcd_client import Etcd
from etcd_gateway import EtcdNodes, etcdctl


class Rotation(unittest.TestCase):
    def test_rotation(self):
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


if __name__ == "__main__":
    unittest.main()
