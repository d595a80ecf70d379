"""`etcdctl check perf` on three secure nodes. It writes for a minute, and needs an idle machine."""
import unittest

from etcd_gateway import EtcdNodes, etcdctl


class CheckPerf(unittest.TestCase):
    def test_it_passes(self):
        with EtcdNodes() as nodes:
            nodes.create()
            done = etcdctl(",".join(nodes.url(number) for number in (1, 2, 3)), "check", "perf", tls=nodes.root_tls, check=False)
            self.assertEqual((done.returncode, done.stdout.split()[-1:]), (0, ["PASS"]), done.stdout[-500:] + done.stderr[-500:])


if __name__ == "__main__":
    unittest.main()
