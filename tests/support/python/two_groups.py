"""A cluster of two groups of three replicas, whose leaders a test can kill and whose shards it can migrate."""
import collections
import json
import os
import random
import time

from cluster import Cluster, free_ports

BIN_DIR = os.environ.get("SHARDKV_BIN_DIR", "build/release/bin")
GROUPS = (1, 2)


class TwoGroups(Cluster):
    """Inject faults from the main thread: a restarted replica exits with the thread that started it."""

    def __init__(self, bin_dir=BIN_DIR, shards=8):
        super().__init__(bin_dir, groups=False, shards=shards)
        self.addresses = {1: self.replicas, 2: [f"127.0.0.1:{port}" for port in free_ports(3)]}
        self.faults = collections.Counter()
        self.random = random.Random(1)

    def __enter__(self):
        super().__enter__()
        try:
            for group in GROUPS:
                for number in (1, 2, 3):
                    self.start_member(group, number)
            self.must("join", *(f"{group}={','.join(self.addresses[group])}" for group in GROUPS), "--wait")
        except BaseException:
            self.__exit__()
            raise
        return self

    def must(self, *arguments, accept=lambda output: True):
        """Repeats a shardctl command until it succeeds, and returns its output."""
        deadline = time.monotonic() + 120
        while (result := self.ctl(*arguments)).returncode != 0 or not accept(result.stdout):
            assert time.monotonic() < deadline, result
            time.sleep(0.1)
        return result.stdout

    def start_member(self, group, number):
        peers = ",".join(f"{i}={address}" for i, address in enumerate(self.addresses[group], 1))
        self.start(f"g{group}r{number}", "shardkv", "--group", str(group), "--id", str(number), "--peers", peers)

    def leader(self, group=1):
        def find(output):
            return next((int(member["id"]) for member in json.loads(output) if member["leader"]), None)

        return find(self.must("member", "list", str(group), "--json", accept=find))

    def kill_leader(self, group):
        """Returns when the group has a new leader and the old one is restarting."""
        number = self.leader(group)
        process = self.processes[f"g{group}r{number}"]
        process.kill()
        process.wait()
        self.leader(group)
        self.start_member(group, number)
        self.faults["leader kills"] += 1

    def migrate(self, shard):
        """Returns when the other group serves the shard."""
        owner = json.loads(self.must("query", "--json"))["owners"][shard]
        self.must("move", str(shard), str(sum(GROUPS) - int(owner)), "--wait")
        self.faults["migrations"] += 1

    def next_fault(self):
        """Alternates between migrating a random shard and killing the leader of each group in turn."""
        if self.faults.total() % 2 == 0:
            self.migrate(self.random.randrange(self.shards))
        else:
            self.kill_leader(GROUPS[self.faults["leader kills"] % 2])
