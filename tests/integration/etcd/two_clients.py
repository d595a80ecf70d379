"""The base of the tests of watches, leases and locks."""
import unittest

import grpc
from etcd_client import Etcd, prefix
from etcd_gateway import gateways


class TwoClients(unittest.TestCase):
    """`a` and `b` use different gateways. Each test has its own `key`."""

    @classmethod
    def start_servers(cls):
        cls.cluster, servers = cls.enterClassContext(gateways(2))
        return servers

    @classmethod
    def setUpClass(cls):
        cls.servers = cls.start_servers()
        cls.a, cls.b = (cls.enterClassContext(Etcd(server.address)) for server in cls.servers)

    def setUp(self):
        self.key = self.id().encode() + b":"
        self.keys = prefix(self.key)

    def put(self, suffix=b"", value=b"", **fields):
        return self.a.Put(key=self.key + suffix, value=value, **fields).header.revision

    def count(self):
        return self.b.Range(**self.keys, count_only=True).count

    def grant(self, ttl=600):
        return self.a.LeaseGrant(TTL=ttl).ID

    def renew(self, lease):
        with self.b.LeaseKeepAlive(ID=lease) as stream:
            return stream.receive().TTL

    def watch(self, client=None, **fields):
        stream = self.enterContext((client or self.b).Watch(create_request=self.keys | fields))
        reply = stream.receive()
        self.assertEqual((reply.created, reply.canceled), (True, False))
        return stream

    def events(self, stream, count):
        """Also checks that no revision is split or repeated."""
        events = []
        while len(events) < count:
            reply = stream.receive()
            self.assertTrue(reply.events, reply)
            self.assertGreater(reply.events[0].kv.mod_revision, events[-1].kv.mod_revision if events else 0)
            events += reply.events
        self.assertEqual(len(events), count)
        return events

    def assert_revisions(self, stream, revisions):
        self.assertEqual([event.kv.mod_revision for event in self.events(stream, len(revisions))], revisions)

    def assert_fails(self, code, message, call, **fields):
        with self.assertRaises(grpc.RpcError) as raised:
            call(**fields)
        self.assertEqual((raised.exception.code().name, raised.exception.details()), (code, message))
