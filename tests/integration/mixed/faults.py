"""Faults that can run two at a time. Each one ends when the servers that it disturbed are healthy again."""
#   migration, join, leave  shards change groups
#   kill, pause, rolling-restart
#                           servers stop temporarily
#   gateway-kill            one gateway of each protocol is killed during a command, and restarted
#   wipe                    a replica loses its disk
#   partition               a server or group is isolated, or one link is cut
#   blocked-log             log output blocks on every replica of a group; reads must still succeed
#   stuck-apply             a replica's apply worker or store hangs; reads must still succeed

from __future__ import annotations

import contextlib
import math
import random
import shutil
import signal
import time
from collections.abc import Iterator
from pathlib import Path

from cluster import CONTROLLERS, Group, Server
from keys import SHARD_COUNT
from workload import Round, now

STALLS = ["blocked-log", "stuck-apply"]  # these need Cluster.stall_library
NAMES = ["migration", "join", "leave", "kill", "pause", "partition", "wipe", "rolling-restart", "gateway-kill", *STALLS]
GROUPS_MIN, GROUPS_MAX = 2, 4


class Faults:
    def __init__(self, round_: Round) -> None:
        self.round = round_
        self.cluster = round_.cluster
        self.ctl = round_.cluster.ctl
        self.injecting = round_.injecting
        self.members = [group.id for group in self.cluster.data_groups()]  # joined, and not leaving
        self.departed: list[Group] = []

    def is_possible(self, name: str) -> bool:
        return {"join": len(self.members) < GROUPS_MAX, "leave": len(self.members) > GROUPS_MIN}.get(name, True)

    @contextlib.contextmanager
    def victim(self, rng: random.Random) -> Iterator[tuple[Group, Server]]:
        """Claims a group that no other fault disturbs, and picks its leader or a random replica."""
        groups = [self.cluster.groups[number] for number in [0, *self.members, *self.members]]
        rng.shuffle(groups)
        wants_leader, index = rng.random() < 0.6, rng.randrange(3)
        group = next(group for group in groups if group.claim.acquire(blocking=False))
        try:
            server = (self.cluster.leader(group) if wants_leader else None) or group.servers[index]
            yield group, server
            self.cluster.await_healthy(server)
        finally:
            group.claim.release()

    # ---- changes of the shard map

    def move(self, shard: int, group: int) -> None:
        self.ctl.until_done("move", shard, group, done_if="already")

    def migration(self, rng: random.Random) -> None:
        for _ in range(2):
            shard, owners = rng.randrange(SHARD_COUNT), self.cluster.owners()
            target = rng.choice([group for group in self.members if group != owners[shard]] or self.members)
            with self.injecting("migration", f"shard {shard} from group {owners[shard]} to {target}"):
                result = self.ctl("move", shard, target)  # a concurrent leave can make it fail
                if result.code != 0:
                    self.round.note(f"move: {result}")
                self.cluster.await_migrations()

    def join(self, rng: random.Random) -> None:
        with self.injecting("join", "a new group"):
            group = self.cluster.start_group(buffer_mib=rng.choice([1, 2]))
            self.cluster.join(group)
        self.members.append(group.id)

    def leave(self, rng: random.Random) -> None:
        group = self.cluster.groups[rng.choice(self.members)]
        self.members.remove(group.id)
        with self.injecting("leave", f"group {group.id}"):
            self.round.group_left_at = math.inf
            self.ctl.until_done("leave", group.id, done_if="already|no group|not in")
            self.cluster.await_migrations()
            self.round.group_left_at = now()
        self.departed.append(group)

    def remove_departed(self) -> None:
        """Call it between faults: a concurrent migration could still need the group."""
        while self.departed:
            self.cluster.await_migrations()
            self.cluster.remove_group(self.departed.pop())

    # ---- faults of processes and links

    def kill(self, rng: random.Random) -> None:
        with self.victim(rng) as (_, server), self.injecting("kill", str(server)):
            self.cluster.stop(server, signal.SIGKILL)
            time.sleep(rng.uniform(0.5, 3))
            self.cluster.start(server)

    def gateway_kill(self, rng: random.Random) -> None:
        self.round.kill_gateway(rng.uniform(0.2, 1.5))

    def pause(self, rng: random.Random) -> None:
        with self.victim(rng) as (_, server), self.injecting("pause", str(server)), self.cluster.paused([server]):
            time.sleep(rng.uniform(1, 4))

    def blocked_log(self, rng: random.Random) -> None:
        with (self.victim(rng) as (group, _), self.injecting("blocked-log", f"group {group.name}"),
              self.cluster.stalled(group.servers, "log")):
            self.ctl("transfer", group.name)  # makes every replica log
            time.sleep(rng.uniform(1, 3))
            self.await_reads()

    def stuck_apply(self, rng: random.Random) -> None:
        with self.victim(rng) as (group, server):
            part = "worker" if group.id == CONTROLLERS else rng.choice(["worker", "store"])
            with self.injecting("stuck-apply", f"{server}, {part}"), self.cluster.stalled([server], part):
                time.sleep(rng.uniform(1, 3))
                self.await_reads()

    def await_reads(self) -> None:
        """Returns once the controllers and every shard have served a read."""
        self.ctl.until_done("ls", "no such prefix")

    def partition(self, rng: random.Random) -> None:
        with self.victim(rng) as (group, server):
            shape = rng.choice(["isolated", "isolated", "one link", "group isolated"])
            inside = [peer.host for peer in group.servers] if shape == "group isolated" else [server.host]
            network, other = self.cluster.network, group.servers[server.id % 3].host
            cut = network.cut([(server.host, other), (other, server.host)]) if shape == "one link" else network.isolated(inside)
            with self.injecting("partition", f"{server}, {shape}"), cut:
                time.sleep(rng.uniform(1.5, 4))

    def wipe(self, rng: random.Random) -> None:
        with self.victim(rng) as (group, server), self.injecting("wipe", str(server)):
            for peer in group.servers:
                self.cluster.await_healthy(peer)
            self.cluster.stop(server, signal.SIGKILL)
            shutil.rmtree(server.data)
            self.cluster.start(server)
            self.cluster.await_healthy(server)

    def restart(self, group: Group, bin_dir: Path | None = None) -> None:
        """Restarts the replicas one at a time, with the programs in `bin_dir` if given. The caller has claimed the group."""
        for server in group.servers:
            self.cluster.stop(server)
            server.bin_dir = bin_dir or server.bin_dir
            self.cluster.start(server)
            self.cluster.await_healthy(server)

    def rolling_restart(self, rng: random.Random) -> None:
        with self.victim(rng) as (group, _), self.injecting("rolling-restart", f"group {group.name}"):
            self.restart(group)
