"""A cluster with more users, roles and certificates than 0.4.0 allowed. Usage: full_many_users.py BUILD_DIR"""
import json
import queue
import secrets
import sys
import unittest
from pathlib import Path

sys.path += [str(Path(__file__).resolve().parents[2] / path) for path in ("bench", "support/python")]

import grpc
from nodes import Nodes
from users import await_rules, certify, controller_leader, field, fields, fill

COUNT = 4200

DELTA = 0x81  # ROLES_UPDATE_DELTA


def create_alone(cluster):
    cluster.join = cluster[1].host
    cluster.create(1, "--shards=4", "--replicas=1")


def written_bytes(cluster):
    """What the controller has written to files."""
    return int(Path(f"/proc/{cluster[1].replicas()[0]}/io").read_text().split("wchar:")[1].split()[0])


class ManyUsers(unittest.TestCase):
    def assert_tracked(self, cluster, count):
        status = json.loads(cluster.ctl("cert", "status", "--json"))
        self.assertEqual([item for item in status["issued"] if "count" in item], [])
        self.assertEqual(len(status["issued"]) + status["omitted"], count)

    def test_certificates_are_tracked_through_a_restore_and_a_rotation(self):
        old, new = self.enterContext(Nodes(sys.argv[1])), self.enterContext(Nodes(sys.argv[1]))
        create_alone(old)
        names = [f"u{number}" for number in range(COUNT)]
        fill(old, names)
        certify(old, names)
        before = written_bytes(old)
        certify(old, names[:100])  # renewals
        self.assertLess(written_bytes(old) - before, 100 * 100_000)  # the whole list has 800,000 bytes
        old[1].kill()
        old[1].start()
        self.assert_tracked(old, COUNT + 1)

        token, key = old.work / "token", old.work / "backup.key"
        token.write_text(old.ctl("user", "token", names[-1]))
        key.touch(0o600)
        key.write_text(secrets.token_hex(32))
        backup = (f"{old.work}/backup", f"--key-file={key}")
        await_rules(old)
        old.ctl(f"--token-file={token}", "put", f"{{{names[-1]}}}key", "value")
        old.ctl("backup", *backup)
        old.ctl("backup", "verify", *backup)
        old[1].kill()
        create_alone(new)
        new.ctl("restore", *backup)
        self.assertEqual(await_rules(new)["roles"], COUNT)
        self.assertEqual(new.ctl(f"--token-file={token}", "get", f"{{{names[-1]}}}key"), "value")
        self.assertIn("no permission", new.run("--timeout=30s", f"--token-file={token}", "put", "{u0}key", "value").stderr)
        self.assert_tracked(new, COUNT + 2)

        new.ctl("cert", "rotate", "begin")
        self.assertRegex(new.run("--timeout=30s", "cert", "rotate", "finish").stderr, r"user 'u\d+' has a certificate of the old CA")

    def test_first_change_on_a_watch_carries_all_rules(self):
        """Otherwise a server that is ahead of reverted controllers would ignore their changes."""
        cluster = self.enterContext(Nodes(sys.argv[1]))
        create_alone(cluster)
        credentials = grpc.ssl_channel_credentials(*((cluster[1].tls_dir / name).read_bytes()
                                                     for name in ("ca.pem", "node.key", "node.pem")))
        channel = self.enterContext(grpc.secure_channel(controller_leader(cluster), credentials, [("grpc.enable_http_proxy", 0)]))
        requests = queue.Queue()
        self.addCleanup(requests.put, None)
        requests.put(field(3, 1) + field(4, 1) + field(37, 1) + field(38, 2))  # latest_only, with_roles, with_rotations, deltas
        responses = channel.stream_stream("/shardkv.v1.Controller/Watch")(iter(requests.get, None), timeout=120)
        rules = filter(None, (fields(response).get(3) for response in responses))
        are_deltas = []
        for number in range(3):
            are_deltas.append(next(rules)[0] == DELTA)
            cluster.ctl("role", "add", f"r{number}")
        self.assertEqual(are_deltas, [False, False, True])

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
    unittest.main(argv=sys.argv[:1] + sys.argv[2:])
