"""What the tests of the export share."""
import subprocess
import tempfile
import unittest
from pathlib import Path

from cluster import Cluster
from page_rows import MeteredGateway, await_value
from redis_gateway import BIN_DIR, Error, Redis


class ExportTest(unittest.TestCase):
    GATEWAY_FLAGS = ("--sweep-interval=24h",)

    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(Cluster(BIN_DIR))
        cls.gateway = cls.enterClassContext(MeteredGateway(cls.cluster, *cls.GATEWAY_FLAGS))

    def setUp(self):
        self.client = self.enterContext(self.gateway.client())
        self.path = Path(self.enterContext(tempfile.TemporaryDirectory()), "dump.rdb")
        self.write(("FLUSHALL",), ("FUNCTION", "FLUSH"))

    def write(self, *commands):
        self.assertEqual([reply for reply in self.client.pipeline(commands) if isinstance(reply, Error)], [])

    def export(self, *flags, code=0, wrapper=()):
        result = subprocess.run([*wrapper, self.gateway.command[0], "export", f"--from=127.0.0.1:{self.gateway.port}", *flags, self.path],
                                capture_output=True, text=True, check=False)
        self.assertEqual(result.returncode, code, result.stderr)
        return result.stderr

    def load(self, version=None):
        redis = self.enterContext(Redis("--dir", str(self.path.parent), "--sanitize-dump-payload", "yes", version=version))
        client = self.enterContext(redis.client())
        await_value(lambda: client("PING"), "PONG", 0.02)
        return client
