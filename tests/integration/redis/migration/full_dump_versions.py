"""DUMP and RESTORE between the gateway and other versions of Redis and Valkey."""
import subprocess
import unittest

from cluster import Cluster
from rdb_samples import (
    FIELD_TTLS,
    LARGE,
    LATER_MS,
    SMALL,
    contents,
    copy_and_compare,
    fill,
)
from redis_gateway import BIN_DIR, Gateway, Redis

SINCE_7_0 = (b"max-deleted-entry-id", b"entries-added", b"recorded-first-entry-id", b"entries-read", b"lag")


class VersionsTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.gateway = cls.enterClassContext(Gateway(cls.enterClassContext(Cluster(BIN_DIR))))
        cls.ours = cls.enterClassContext(cls.gateway.client())

    def start(self, version, commands):
        client = self.enterContext(self.enterContext(Redis("--sanitize-dump-payload", "yes", version=version)).client())
        fill(client, commands)
        return client, client("KEYS", "*")

    def test_both_directions(self):
        for version in ("7.2", "7.4", "valkey"):
            with self.subTest(version):
                theirs, keys = self.start(version, SMALL + LARGE)
                copy_and_compare(theirs, self.ours, keys, [b"lag"])  # each version estimates it differently
                if version == "valkey":
                    self.ours("XDEL", "limits", 16378)  # Valkey also refuses this size from Redis
                copy_and_compare(self.ours, theirs, keys, [b"lag"])

    def test_redis_6_restores_all_but_streams_with_groups(self):
        theirs, keys = self.start("6.2", SMALL + LARGE)
        copy_and_compare(theirs, self.ours, keys, SINCE_7_0)
        copy_and_compare(self.ours, theirs, set(keys) - {b"stream", b"large:stream"}, SINCE_7_0)

    def test_valkey_loads_every_size_in_its_own_format(self):
        fill(self.ours, [["FLUSHALL"], *(["XADD", "s", size, "f", "x" * size] for size in (16378, 2097146))])
        valkey = Redis("--sanitize-dump-payload", "yes", version="valkey")
        export = [self.gateway.command[0], "export", f"--from=127.0.0.1:{self.gateway.port}", "--format=valkey-9", f"{valkey.work}/dump.rdb"]
        self.assertIn("older servers: 1", subprocess.run(export, capture_output=True, text=True, check=True).stderr)
        with valkey, valkey.client() as theirs:
            self.assertIn("PONG", (theirs("PING") for _ in range(100_000)))  # it refuses commands while it loads
            self.assertTrue(contents(theirs, "s") == contents(self.ours, "s"))

    def test_field_ttls(self):
        (redis, keys), (valkey, _) = (self.start(version, FIELD_TTLS) for version in ("7.4", "valkey"))
        for source, target in ((redis, self.ours), (valkey, self.ours), (self.ours, redis)):
            copy_and_compare(source, target, keys)
            for key in keys:
                self.assertEqual(target("HPEXPIRETIME", key, "FIELDS", 3, *"abc"), [LATER_MS + 5, -1, LATER_MS])


if __name__ == "__main__":
    unittest.main()
