"""A gateway without permissions of its own sweeps with those of its clients."""
import unittest

from page_rows import ELEMENTS, MeteredGateway, auxiliary_row, await_value, parse_rows
from secured_cluster import SecuredCluster

GRANTS = {"viewer": "read redis:", "owner": "readwrite redis:1:", "tenant": "readwrite redis:0:shop:"}


class Permissions(unittest.TestCase):
    def test_passes_cover_permitted_databases_and_tracked_keys(self):
        cluster = self.enterContext(SecuredCluster(authorization=True))
        tokens = list(cluster.add_users(GRANTS).values())
        # No user sees all intents, so the decision stays too.
        kept = {auxiliary_row("redis:2:a", "p", 1, 1), auxiliary_row("redis:1:a", "d", 1)}
        for row in kept | {auxiliary_row("redis:1:a", "p", 1, 1)}:
            cluster.ctl_as_gateway(f"put --hex {row.encode().hex()} 00")

        gateway = self.enterContext(MeteredGateway(cluster, "--sweep-interval=100ms", user="nobody"))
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
