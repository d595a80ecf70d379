"""A consumer group processes 100,000 entries on three secure nodes, while leaders, a gateway and a machine are killed."""
import contextlib
import os
import signal
import ssl
import unittest

from group_workers import GroupWorkers, checked
from node_gateway import NodeGatewayTest
from nodes import wait_for
from redis_gateway import Client


class GroupFailover(NodeGatewayTest):
    def open_client(self, number):
        with contextlib.ExitStack() as on_error:
            client = on_error.enter_context(Client(self.port, self.cluster[number % 3 + 1].host, self.tls))
            checked(client("AUTH", self.token))
            on_error.pop_all()
        return client

    def find_leaders(self):
        report = self.cluster.settle(3)
        return [self.cluster.holders(group["id"])[0].replicas()[group["id"]] for group in report["groups"]]

    def test_each_entry_is_acknowledged(self):
        cluster = self.cluster
        secure = [f"--join={cluster.join}", f"--token={cluster.token}"]
        for number in (1, 2, 3):
            cluster[number].start(*secure, f"--redis-listen={cluster[number].host}:{self.port}")
        cluster.ctl("init", *secure, "--shards=8")
        leaders = self.find_leaders()
        self.token = self.add_user("workers", "redis:0:")
        self.tls = ssl.create_default_context(cafile=cluster.profile / "ca.pem")
        client = self.log_in(self.token)
        wait_for(lambda: client("XLEN", "jobs") == 0, "the user has access")

        def kill(pids):
            for pid in set(pids):
                os.kill(pid, signal.SIGKILL)
            wait_for(lambda: sum(pid not in pids for n in (1, 2, 3) for pid in cluster[n].replicas().values()) == 3 * len(leaders),
                     "the nodes restart their replicas")
            leaders[:] = self.find_leaders()  # in advance, so that the next kill comes while entries are in flight

        GroupWorkers(self.open_client, 100_000).run(
            [lambda: kill(leaders), lambda: kill(self.gateway_pids()[-1:]), lambda: kill(leaders), cluster[2].kill])


if __name__ == "__main__":
    unittest.main()
