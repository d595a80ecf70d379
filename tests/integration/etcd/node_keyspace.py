"""A keyspace on three secure nodes, and the faults that its applications must survive. Each fault is over when it returns."""
import contextlib
import json
import os
import signal

from etcd_gateway import EtcdNodes
from nodes import wait_for
from shard_hash import xxh64

NAME = "application"
SHARDS = 16


class NodeKeyspace(EtcdNodes):
    """Its clients use `urls` and `client_tls`. They may listen on `client_host`."""

    def __enter__(self):
        with contextlib.ExitStack() as on_failure:
            on_failure.push(self)
            self.create(3, f"--shards={SHARDS}")
            self.user = json.loads(self.ctl("etcd", "create", NAME, f"--dir={self.work}/client", "--json"))["user"]
            on_failure.pop_all()
        [key] = (self.work / "client").glob("*.key")
        self.client_tls = (key.with_name("ca.pem"), key.with_suffix(".pem"), key)
        self.client_host = f"{self.network}.100"
        self.urls = [self.url(1), self.url(2)]
        self.shard = xxh64(NAME.encode()) % SHARDS
        return self

    def owners(self):
        return json.loads(self.ctl("query", "--json"))["owners"]

    def kill_leader(self):
        group = self.owners()[self.shard]
        machine = self.holders(group)[0]
        os.kill(pid := machine.replicas()[group], signal.SIGKILL)
        wait_for(lambda: machine.replicas().get(group, pid) != pid, "the node restarts its replica")
        self.settle(3)

    def kill_leader_machine(self):
        group = self.owners()[self.shard]
        machine = self.holders(group)[0]
        machine.kill()
        wait_for(lambda: self.holders(group)[0] is not machine, "another machine leads")
        machine.start()
        self.settle(3)

    def kill_gateway(self, url_index):
        number = url_index + 1
        os.kill(pid := self.gateway_pid(number), signal.SIGKILL)
        wait_for(lambda: self.gateway_pid(number) not in (None, pid), "the node restarts its gateway")
        self.wait_for_gateway(number)

    def migrate(self):
        owners = self.owners()
        self.ctl("move", str(self.shard), str(min(set(owners) - {owners[self.shard]})))
        self.ctl("wait")

    def back_up(self):
        self.ctl("backup", f"{self.work}/backup", f"--keyspace={NAME}")

    def roll_back(self):
        self.ctl("restore", f"{self.work}/backup", f"--keyspace={NAME}", "--rollback", "--yes")
