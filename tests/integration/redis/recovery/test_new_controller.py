"""A controller that has not caught up does not lower the gateway's cluster version."""
import unittest
from concurrent.futures import ThreadPoolExecutor

import grpc
from cluster import Cluster
from redis_gateway import BIN_DIR, Gateway

# Appended to a StatusResponse, these fields replace its replica_id with 9 and its level with 0.
LAGGING = b"\x20\x09\xd8\x01\x00"


class NewController(unittest.TestCase):
    def test_commands_of_the_current_version_keep_working(self):
        cluster = self.enterContext(Cluster(BIN_DIR))
        status = self.enterContext(grpc.insecure_channel(cluster.controllers)).unary_unary("/shardkv.v1.Admin/Status")
        handler = grpc.unary_unary_rpc_method_handler(lambda request, _: status(request, timeout=30) + LAGGING)
        server = grpc.server(ThreadPoolExecutor(1), [grpc.method_handlers_generic_handler("shardkv.v1.Admin", {"Status": handler})])
        port = server.add_insecure_port("127.0.0.1:0")
        server.start()
        self.addCleanup(server.stop, None)
        with Gateway(cluster, f"--controllers={cluster.controllers},127.0.0.1:{port}") as gateway, gateway.client() as client:
            self.assertEqual(client("HSET", "h", "f", "v"), 1)
            self.assertEqual(client("HEXPIRE", "h", 100, "FIELDS", 1, "f"), [1])


if __name__ == "__main__":
    unittest.main()
