"""A cluster of two groups of three replicas, whose leaders a test can kill and whose shards it can migrate."""
import collections
import json
import random

from cluster import BIN_DIR, Cluster

GROUPS = (1, 2)


class TwoGroups(Cluster):
    group_size = 3

    def __init__(self, bin_dir=BIN_DIR, shards=8, **options):
        super().__init__(bin_dir, (), shards, **options)
        self.faults = collections.Counter()
        self.random = random.Random(1)

    def create(self):
        super().create()
        for group in GROUPS:
            self.start_group(group, self.group_size)
        self.join(*GROUPS)

    def kill_leader(self, group):
        """Returns when the group has a new leader and the old one is restarting."""
        server = self.server(group, self.leader(group))
        server.kill()
        self.leader(group)
        server.start()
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
