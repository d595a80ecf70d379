"""The process that runs all data replicas of a node: what they share, and what they survive alone."""
from __future__ import annotations

import re
import signal

from fixture import NodesTest, main

# isort: split
from nodes import Machine, Nodes, wait_for
from servers import read_metrics

METRICS = 7399
GROUPS = (1, 2, 3)


def create(cluster: Nodes) -> list[Machine]:
    machines = [cluster[number] for number in (1, 2, 3)]
    for machine in machines:
        machine.flags = [f"--join={cluster.join}", f"--token={cluster.token}", f"--metrics={machine.host}:{METRICS}"]
    cluster.create(3, "--shards=12")
    return machines


def metric(machine: Machine, name: str, group: int) -> float:
    text = read_metrics(f"{machine.host}:{METRICS}", timeout=30)
    return sum(map(float, re.findall(rf'^shardkv_{name}{{[^}}]*group="{group}"[^}}]*}} (\S+)', text, re.MULTILINE)))


def exits(machine: Machine) -> list[tuple[int, int]]:
    """The group and the exit code of each replica that has stopped by itself."""
    found = re.findall(r"node\.replica_exited group=(\d+) replica=\d+ exit_code=(\d+)", machine.log.read_text())
    return sorted((int(group), int(code)) for group, code in found)


class Host(NodesTest):
    def test_CorruptReplicaStopsAlone(self):
        with self.cluster() as cluster:
            create(cluster)
            self.put_rows(cluster)
            cluster.ctl("compact")
            machine = cluster.holders(1)[0]
            host = machine.host_pid()
            self.assertEqual({machine.replicas()[group] for group in GROUPS}, {host})
            tables = list(machine.replica_dir(1).glob("state/*.sst"))
            self.assertTrue(tables)
            with cluster.load():
                for path in tables:
                    with path.open("r+b") as table:
                        table.write(b"corrupt!" * 8)
                cluster.ctl("scrub")
                wait_for(lambda: machine.logged("group=1 ", "data.healed"), "the replica has fetched a copy")
                cluster.settle(3)
            self.assertEqual(exits(machine), [(1, 6)])
            self.assertEqual(machine.host_pid(), host)
            self.assert_rows(cluster)
            cluster.ctl("scrub", "--wait", "--timeout=2m")

    def test_SharedLogRestoresLostPages(self):
        """A power failure of all machines loses everything that the replicas' own logs have not synced."""
        with self.cluster() as cluster:
            machines = create(cluster)
            # So little that no replica ever has enough to sync its own log.
            rows = {f"row/{number}": f"{number:010}" for number in range(40)}
            with cluster.connect() as db:
                def shares() -> bool:
                    db.put_many(dict.fromkeys(rows, "old"))
                    return all(metric(machine, "shared_log_record_total", 1) > 30 and metric(machine, "rpc_bundles_sent_total", 1) > 0
                               for machine in machines)
                wait_for(shares, "all hosts share syncs and send bundles")
                wait_for(lambda: all(len({metric(machine, "raft_applied_index", group) for machine in machines}) == 1 for group in GROUPS),
                         "all followers have caught up")
                before = {path: path.read_bytes() for machine in machines for group in GROUPS
                          for path in machine.replica_dir(group).glob("wal/*.wal")}
                for key, value in rows.items():
                    db.put(key, value)
            for machine in machines:
                machine.signal_replica(1, signal.SIGSTOP)
            for machine in machines:
                machine.kill()
            self.assertTrue(any(path.read_bytes() != content for path, content in before.items()))
            for path, content in before.items():
                path.write_bytes(content)
            for machine in machines:
                machine.start()
            cluster.settle(3)
            with cluster.connect() as db:
                self.assertEqual([str(row) for row in db.get_many(rows)], list(rows.values()))
            for machine in machines:
                self.assertEqual(exits(machine), [])
                self.assertEqual(machine.stop(), 0)
                self.assertFalse(machine.shared_log_dir.exists(), "a stopped node's replicas are self-contained")

    def test_EachReplicaHasItsCounters(self):
        with self.cluster() as cluster:
            machines = create(cluster)
            with cluster.connect(reads="followers") as db:
                def counting_groups() -> list[int]:
                    db.get("key")
                    return [group for group in GROUPS if any(metric(machine, "follower_read_total", group) for machine in machines)]
                self.assertEqual(len(wait_for(counting_groups, "a follower counts the get")), 1)

    def test_GroupsShareReadConfirmations(self):
        with self.cluster() as cluster:
            machines = create(cluster)
            rows = {f"row/{number}": str(number) for number in range(40)}
            self.assertEqual(machines.pop().stop(), 0)  # so that one host leads two groups
            with cluster.connect(reads="leader") as db:
                db.put_many(rows)

                def saves_heartbeats() -> bool:
                    for _ in range(20):
                        self.assertEqual([str(row) for row in db.get_many(rows)], list(rows.values()))
                    return any(metric(machine, "raft_heartbeats_saved_total", group) for machine in machines for group in GROUPS)
                wait_for(saves_heartbeats, "one group's heartbeat confirms another's reads")

    def test_KilledHostRestarts(self):
        with self.cluster() as cluster:
            machines = create(cluster)
            with cluster.load():
                for machine in machines:
                    host = machine.host_pid()
                    machine.signal_replica(1, signal.SIGKILL)
                    wait_for(lambda machine=machine, host=host: all(machine.replicas().get(group, host) != host for group in GROUPS),
                             "the node restarts its replicas")
                    cluster.settle(3)
                    self.assertEqual(exits(machine), [(group, 128 + signal.SIGKILL) for group in GROUPS])

    def test_CrashingReplicaIsIsolated(self):
        with self.cluster() as cluster:
            machine = create(cluster)[0]

            def crash(group: int) -> dict[int, int]:
                """Returns the process of each data replica, once they all run again."""
                victim = machine.replicas()[group]
                machine.signal_replica(group, signal.SIGABRT)
                return wait_for(lambda: victim not in (pids := {one: machine.replicas().get(one, victim) for one in GROUPS}).values()
                                and pids, "the node restarts the replicas")

            with cluster.load():
                isolated = crash(1)
                self.assertEqual(len(set(isolated.values())), len(GROUPS))
                self.assertIsNone(machine.host_pid())
                restarted = crash(1)
                self.assertEqual([group for group in GROUPS if restarted[group] != isolated[group]], [1])
                cluster.settle(3)
                self.assertGreater(metric(machine, "raft_term", 1), 0)
                wait_for(lambda: {machine.replicas().get(group, 0) for group in GROUPS} == {machine.host_pid()},
                         "the replicas return to the host", 180)
                cluster.settle(3)
            self.assertEqual(exits(machine), [(group, 128 + signal.SIGABRT) for group in (1, *GROUPS)])


if __name__ == "__main__":
    main()
