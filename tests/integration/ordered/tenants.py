"""A secure cluster of two groups, whose users share ordered prefixes."""
import contextlib
import functools
import subprocess
import tempfile
import unittest

import grpc
import ordered
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from key_value_api import PROTO_DIR, KeyValue
from redis_gateway import Gateway
from secured_cluster import HANG_S, SecuredCluster


@functools.cache
def messages():
    with tempfile.NamedTemporaryFile() as out:
        subprocess.run(["protoc", f"-I{PROTO_DIR}", f"-o{out.name}", "shardkv.proto"], check=True)
        (file,) = descriptor_pb2.FileDescriptorSet.FromString(out.read()).file
    pool = descriptor_pool.DescriptorPool()
    pool.Add(file)
    return message_factory.MessageFactory(pool)


class TenantCase(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(SecuredCluster(groups=(1, 1), authorization=True))
        cls.servers = cls.cluster.servers()

    def add_user(self, user, prefix):
        self.cluster.issue(user)
        self.cluster.ctl(f"role add {user}")
        self.cluster.ctl(f"user add {user} --role={user}")
        self.grant(user, prefix)

    def grant(self, user, prefix, action="grant"):
        self.cluster.ctl(f"role {action}-permission {user} readwrite {prefix}")
        self.cluster.await_rules()

    def add_prefix(self, prefix, bounds, moved):
        ordered.add(self.cluster, prefix)
        for bound in bounds:
            ordered.split(self.cluster, prefix + bound)
        for bound in moved:
            ordered.move(self.cluster, prefix + bound)

    def connect(self, user):
        return self.enterContext(self.cluster.connect(user))

    def gateway(self):
        return self.enterContext(Gateway(self.cluster, user="nobody"))

    def api(self, user, group):
        files = [(self.cluster.dir / name).read_bytes() for name in ("ca.pem", f"{user}.key", f"{user}.pem")]
        return self.enterContext(contextlib.closing(KeyValue(self.servers[group].address, grpc.ssl_channel_credentials(*files))))

    def call(self, user, group, method, **fields):
        """Returns an iterator over the responses of a shardkv.v1 method, such as Kv/Watch."""
        service, name = method.split("/")
        found = messages().pool.FindServiceByName(f"shardkv.v1.{service}").methods_by_name[name]
        request, response = map(messages().GetPrototype, (found.input_type, found.output_type))
        stub = self.api(user, group).channel.stream_stream(f"/shardkv.v1.{method}", request.SerializeToString, response.FromString)
        return stub(iter([request(**fields)]), timeout=5 * HANG_S)
