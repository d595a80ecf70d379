"""What idle keyspaces cost."""
import json
import re
import unittest
import urllib.request

from etcd_client import Etcd
from etcd_gateway import EtcdNodes
from log_case import error_of
from nodes import wait_for
from server_process import free_ports

BASE_PORT = 8900  # unique among the tests, because the children serve their metrics on 127.0.0.1
KEYSPACES = 20


class Idle(unittest.TestCase):
    def test_keyspaces_share_the_messages_of_their_polls(self):
        nodes = self.enterContext(EtcdNodes())
        address = f"127.0.0.1:{free_ports(1)[0]}"
        nodes.join = f"{nodes[1].host}:{BASE_PORT}"
        nodes[1].flags += [f"--join={nodes.join}", f"--listen={nodes.join}", f"--metrics={address}"]
        nodes.create(1, "--replicas=1", "--shards=4")
        for number in range(KEYSPACES):
            made = json.loads(nodes.ctl("etcd", "create", f"k{number}", f"--dir={nodes.work}/certs", "--json"))
            client = self.enterContext(Etcd(nodes.url(1).removeprefix("https://"), made["ca"], made["certificate"], made["key"]))
            wait_for(lambda client=client: not error_of(client.Range, key=b"a"), "the keyspace is served")

        def counts():
            """The gets that the servers have answered, and the messages that the gateway has sent."""
            with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"http://{address}/metrics", timeout=30) as page:
                text = page.read().decode()
            return [sum(map(int, re.findall(rf"(?m)^shardkv_{sample}\S* (\d+)", text)))
                    for sample in (r'operations_total\S*operation="get"', r'rpc_stream_sent_total\S*server="etcd"')]

        wait_for(lambda: all(counts()), "both metrics are served")
        gets, messages = counts()
        wait_for(lambda: counts()[0] > gets + 5 * KEYSPACES, "each keyspace has been polled five times")
        later_gets, later_messages = counts()
        self.assertLess(later_messages - messages, (later_gets - gets) / 3)


if __name__ == "__main__":
    unittest.main()
