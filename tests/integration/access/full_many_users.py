"""A cluster with more users and roles than 0.4.0 allowed. Usage: full_many_users.py BUILD_DIR"""
import sys
import unittest
from pathlib import Path

sys.path += [str(Path(__file__).resolve().parents[2] / path) for path in ("bench", "support/python")]

from nodes import Nodes
from users import await_rules, fill

COUNT = 4200


class ManyUsers(unittest.TestCase):
    def test_rules_reach_every_server_and_survive_a_restart(self):
        cluster = self.enterContext(Nodes(sys.argv[1]))
        cluster.create(3, "--shards=4")
        names = [f"u{number}" for number in range(COUNT)]
        fill(cluster, names[:100])
        cluster[3].kill()
        fill(cluster, names[100:])
        cluster[3].start()
        cluster.ctl("etcd", "create", "app", f"--dir={cluster.work}/certs", "--quota=1GiB")
        token = cluster.work / "token"
        token.write_text(cluster.ctl("user", "token", names[-1]))
        self.assertEqual(await_rules(cluster)["roles"], COUNT + 1)

        for number in (1, 2, 3):
            cluster[number].kill()
        for number in (1, 2, 3):
            cluster[number].start()
        cluster.ctl(f"--token-file={token}", "put", f"{{{names[-1]}}}key", "value")
        self.assertIn("no permission", cluster.run("--timeout=30s", f"--token-file={token}", "put", "{u0}key", "value").stderr)
        self.assertEqual(await_rules(cluster)["roles"], COUNT + 1)


if __name__ == "__main__":
    unittest.main(argv=sys.argv[:1])
