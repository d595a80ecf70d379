"""What the tests of keyspace administration share."""
import unittest

import grpc
from etcd_client import prefix
from nodes import wait_for


def failure(call, **fields):
    """The call's error message, or "" if it succeeds."""
    try:
        call(**fields)
    except grpc.RpcError as error:
        return error.details()
    return ""


def contents(etcd):
    """All keys with their revisions and leases, once the gateway serves the keyspace."""
    wait_for(lambda: not failure(etcd.Range, key=b"a"), "the keyspace is served", 30)
    return list(etcd.Range(**prefix(b"")).kvs)


class KeyspaceTest(unittest.TestCase):
    def watch(self, etcd, **fields):
        stream = self.enterContext(etcd.Watch(create_request=prefix(b"") | fields))
        self.assertTrue(stream.receive().created)
        return stream

    def assert_new_history(self, etcd, expected, issued, watch=None):
        """The keyspace has the expected keys, and is compacted above the issued revision."""
        self.assertEqual(contents(etcd), expected)
        self.assertGreater(etcd.Range(key=b"a").header.revision, issued)
        self.assertIn("has been compacted", failure(etcd.Range, key=b"a", revision=issued))
        for stream in filter(None, (watch, self.watch(etcd, start_revision=issued + 1))):
            reply = stream.receive()
            self.assertFalse(reply.events)
            self.assertGreater(reply.compact_revision, issued)
