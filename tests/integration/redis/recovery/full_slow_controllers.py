"""A gateway that starts while the controllers are slow must learn the cluster version before it serves."""
import contextlib
import socket
import threading
import time
import unittest

from cluster import Cluster
from ports import free_ports
from redis_gateway import BIN_DIR, Gateway


class SlowCluster(Cluster):
    """The controller's address belongs to a proxy that delays replies."""

    delay_s = 0.0

    def create(self):
        [port] = free_ports(1)
        self.controller.listen = f"127.0.0.1:{port}"
        listener = socket.create_server(("127.0.0.1", int(self.controllers.partition(":")[2])))
        threading.Thread(target=self.serve, args=(listener, port), daemon=True).start()
        super().create()

    def serve(self, listener, port):
        while True:
            client, _ = listener.accept()
            try:
                server = socket.create_connection(("127.0.0.1", port))
            except ConnectionError:
                client.close()
                continue
            for direction in (client, server, False), (server, client, True):
                threading.Thread(target=self.forward, args=direction, daemon=True).start()

    def forward(self, source, target, is_reply):
        with source, contextlib.suppress(OSError):
            while source.recv(1, socket.MSG_PEEK):
                time.sleep(self.delay_s * is_reply)
                target.sendall(source.recv(1 << 20))
            target.shutdown(socket.SHUT_RDWR)


class SlowControllers(unittest.TestCase):
    def test_the_first_command_may_need_version_0_4(self):
        with SlowCluster(BIN_DIR) as cluster:
            cluster.delay_s = 1.2  # longer than a periodic reading of the clocks waits
            with Gateway(cluster) as gateway, gateway.client() as client:
                self.assertEqual(client("XGROUP", "CREATE", "s", "g", 0, "MKSTREAM"), "OK")


if __name__ == "__main__":
    unittest.main()
