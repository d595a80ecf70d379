"""Single-replica groups, and a controller whose history a test can lengthen."""
import json
import os
import shutil
import subprocess
import tempfile

import grpc
from cluster import BIN_DIR, Cluster
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from key_value_api import OPTIONS, PROTO_DIR

RECENT_CONFIGS = 4096
KEYS = [f"key{i}" for i in range(12)]


def controller_methods():
    with tempfile.NamedTemporaryFile() as out:
        subprocess.run(["protoc", f"-I{PROTO_DIR}", f"-o{out.name}", "shardkv.proto"], check=True)
        (file,) = descriptor_pb2.FileDescriptorSet.FromString(out.read()).file
    pool = descriptor_pool.DescriptorPool()
    pool.Add(file)
    class_of = message_factory.MessageFactory(pool).GetPrototype
    return {method.name: (class_of(method.input_type), class_of(method.output_type))
            for method in pool.FindServiceByName("shardkv.v1.Controller").methods}


class Controller:
    def __init__(self, address):
        self.methods = controller_methods()
        self.channel = grpc.insecure_channel(address, OPTIONS)

    def call(self, method, **fields):
        request, response = self.methods[method]
        stub = self.channel.stream_stream(f"/shardkv.v1.Controller/{method}", request.SerializeToString, response.FromString)
        return next(stub(iter([request(**fields)]), timeout=60, wait_for_ready=True))

    def latest(self):
        return self.call("Query", latest=True).config

    def jump(self, number):
        """Replaces the history with one that repeats the newest config up to `number`."""
        first, last = self.latest(), self.latest()
        last.number = number
        last.sources[:] = last.owners
        answer = self.call("Restore", configs=[first, last], replaces=first.number, keeps_ranges=True)
        assert answer.config_number == number, answer


class HistoryCluster(Cluster, Controller):
    def __init__(self, bin_dir=BIN_DIR, **options):
        Cluster.__init__(self, bin_dir, groups=(), shards=4, **options)
        Controller.__init__(self, self.controllers)

    def start_controller(self):
        self.controller.start()
        self.must("query")

    def replace_controller(self):
        self.controller.stop()
        shutil.rmtree(self.controller.data)
        self.start_controller()

    def join(self, *groups):
        for group in groups:
            self.start_group(group)
        super().join(*groups)

    def path(self, name):
        return os.path.join(self.work, name)

    def copy_disk(self, source, destination):
        shutil.rmtree(destination, ignore_errors=True)
        shutil.copytree(source, destination)

    def shard_of(self, group):
        return list(self.latest().owners).index(group)

    def lengthen(self, count):
        """Adds configs that move nothing."""
        shard = self.shard_of(1)
        for _ in range(count):
            assert self.call("Move", shard=shard, group_id=1).header.code == 0

    def move(self, shard, group):
        """Unlike --wait, it does not need the other groups."""
        self.must("move", str(shard), str(group))
        self.must("query", accept=lambda _: self.latest().owners[shard] == group)

    def saved(self):
        """The numbers of the configs in the file `saved`."""
        with open(self.path("saved"), encoding="utf-8") as lines:
            return {json.loads(line).get("number") for line in lines}

    def await_truncation(self, number):
        self.must("query", accept=lambda _: "was truncated" in self.call("Query", number=number).header.message)

    def repair_configs(self, *arguments):
        """Runs `config rebuild` or `config restore`, and types the confirmation."""
        done = self.ctl("config", *arguments, "--force")
        if "Type '" in done.stderr:
            done = self.ctl("config", *arguments, "--force", stdin=done.stderr.split("Type '")[1].split("'")[0] + "\n")
        assert done.returncode == 0, done

    def put_all(self, value):
        for key in KEYS:
            self.must("put", key, value)

    def values(self):
        return {json.loads(self.must("get", key, "--json"))["value"] for key in KEYS}
