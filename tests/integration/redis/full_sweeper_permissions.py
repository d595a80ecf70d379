"""A gateway without permissions of its own sweeps with those of its clients."""
import contextlib
import tempfile
import unittest
from pathlib import Path
from types import SimpleNamespace

from page_rows import ELEMENTS, MeteredGateway, auxiliary_row, await_value, parse_rows
from redis_gateway import BIN_DIR
from secured_cluster import Cluster

GRANTS = {"viewer": "read redis:", "owner": "readwrite redis:1:", "tenant": "readwrite redis:0:shop:"}


class Permissions(unittest.TestCase):
    def test_passes_cover_permitted_databases_and_tracked_keys(self):
        work = self.enterContext(tempfile.TemporaryDirectory())
        cluster = self.enterContext(contextlib.closing(Cluster(Path(work), Path(BIN_DIR).resolve(), probe="")))
        cluster.controllers = cluster.new_group(0, 1)
        cluster.controllers[0].start()
        cluster.join(cluster.new_group(1, 1))
        cluster.ctl("user add root --role=admin")
        cluster.ctl("auth enable")
        tokens = []
        for name, grant in GRANTS.items():
            for command in (f"role add {name}", f"role grant-permission {name} {grant}", f"user add {name} --role={name}"):
                cluster.ctl(command)
            tokens.append(cluster.ctl(f"user token {name}"))
        cluster.await_rules()
        # No user sees all intents, so the decision stays too.
        kept = {auxiliary_row("redis:2:a", "p", 1, 1), auxiliary_row("redis:1:a", "d", 1)}
        for row in kept | {auxiliary_row("redis:1:a", "p", 1, 1)}:
            cluster.ctl_as_gateway(f"put --hex {row.encode().hex()} 00")

        anonymous = SimpleNamespace(environment=cluster.environment("nobody"))
        gateway = self.enterContext(MeteredGateway(anonymous, "--sweep-interval=100ms"))
        clients = [self.enterContext(gateway.client()) for _ in tokens]
        for client, token in zip(clients, tokens, strict=True):
            self.assertEqual(client("AUTH", token), "OK")
        self.assertEqual(clients[-1]("RPUSH", "shop:list", *ELEMENTS), len(ELEMENTS))
        cluster.ctl_as_gateway("delete redis:0:shop:list")
        await_value(lambda: parse_rows(cluster.ctl("ls --hex")), kept)
        gateway.await_passes(2)
        self.assertEqual(parse_rows(cluster.ctl("ls --hex")), kept)
        self.assertEqual([gateway.metric("sweep_skipped_databases"), gateway.metric("sweep_tracked_keys")], [15, 0])


if __name__ == "__main__":
    unittest.main()
