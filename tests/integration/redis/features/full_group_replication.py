"""The commands that each version of Redis propagates leave the same groups as on a replica of Redis 7.0."""
import contextlib
import random
import unittest
from pathlib import Path

from cluster import Cluster
from differential.replies import normalize
from redis_gateway import BIN_DIR, Gateway, Redis
from test_streams import group_commands


def propagated(version):
    """The append-only file has the same commands as the replication stream."""
    with Redis("--appendonly", "yes", version=version) as source, source.client() as client:
        for number, command in enumerate(group_commands(random.Random(1), 3000, error_share=0)):
            client(*(str(word).replace("-*", f"-{number % 20 // 4}") for word in command))  # which Redis 6 lacks
        with contextlib.suppress(ConnectionError):
            client("SHUTDOWN")
        client.file.close()
        client.file = next(Path(source.work).rglob("*.aof")).open("rb")
        while client.file.peek(1):
            yield client.read()


class GroupReplication(unittest.TestCase):
    def test_propagated_commands(self):
        cluster = self.enterContext(Cluster(BIN_DIR))
        clients = [self.enterContext(self.enterContext(server).client()) for server in (Gateway(cluster), Redis())]
        for version in ("6.2", None, "7.2", "7.4", "valkey"):
            commands = [[b"FLUSHALL"], *propagated(version)]
            self.assertTrue(any(b"LASTID" in command for command in commands))
            commands = [command for command in commands if command[0].upper() not in (b"MULTI", b"EXEC")]
            for at in range(0, len(commands), 20):
                batch = commands[at:at + 20] + [("XINFO", "STREAM", key, "FULL", "COUNT", 0) for key in "ab"]
                ours, theirs = ([normalize(str(command[0]), reply) for command, reply in zip(batch, client.pipeline(batch))]
                                for client in clients)
                self.assertEqual(ours, theirs, (version, batch))


if __name__ == "__main__":
    unittest.main()
