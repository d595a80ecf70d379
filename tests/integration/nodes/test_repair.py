"""What a cluster of nodes does when machines and disks fail, and what it refrains from."""
from __future__ import annotations

import fcntl
import json
import os
import re
import shutil
import signal
import subprocess

from fixture import NodesTest, main
from nodes import wait_for
from processes import freeze

STEPS = ["start", "add_learner", "catch_up", "promote", "remove"]


def repairs(jobs):
    return [job for job in jobs if job["reason"] in ("node_dead", "replica_failed")]


class Repair(NodesTest):
    def test_DeadMachineReturns(self):
        with self.cluster() as cluster:
            cluster.create(5, "--repair-after=4s")
            self.put_rows(cluster)
            with cluster.load():
                victim = cluster.holders(0)[0]
                before = victim.stored()
                victim.kill()
                wait_for(lambda: cluster.node(victim)["state"] == "dead", "the node is dead")
                self.assert_placed(cluster, copies=3, up=4)
                done = [job for job in repairs(cluster.history()) if job["from"] == victim.address]
                self.assertEqual(sorted(job["group"] for job in done), sorted(int(path.name.split("-")[0]) for path in before))
                self.assertIn(f"note: node {victim.address} is dead", cluster.ctl("status"))
                cluster.ctl("health")
                victim.start()
                self.assert_balanced(cluster, up=5)
                self.assertFalse(set(before) & set(victim.stored()))
            self.assert_rows(cluster)

    def test_FailoverInEachStep(self):
        with self.cluster() as cluster:
            cluster.create(4, "--repair-after=4s")
            self.put_rows(cluster)
            controllers = cluster.holders(0)
            victim = next(cluster[number] for number in (1, 2, 3, 4) if cluster[number] not in controllers)
            with cluster.load():
                cluster.ctl("node", "pause")
                victim.destroy()
                job = wait_for(lambda: repairs(cluster.report()["jobs"]), "a repair is planned")[0]
                self.assertEqual((job["from"], job["paused"], job["reason_text"]), (victim.address, True, "the node is dead"))
                self.assertNotIn(job["group"], cluster.at(job["to"]).replicas())

                def current():
                    return next((other for other in cluster.report()["jobs"] if other["id"] == job["id"]), None)
                for step in STEPS:
                    self.assertEqual(current()["step"], step)
                    leader = cluster.holders(0)[0].replicas()[0]
                    cluster.ctl("node", "step", str(job["id"]))
                    os.kill(leader, signal.SIGKILL)
                    wait_for(lambda step=step: (current() or {}).get("step") != step, f"the step {step} ends")
                self.assertEqual([other["step"] for other in cluster.history() if other["id"] == job["id"]], ["done"])
                self.assertEqual({other["step"] for other in repairs(cluster.report()["jobs"])}, {"start"})
                cluster.ctl("node", "resume")
                self.assert_placed(cluster, copies=3, up=3)
            self.assert_rows(cluster)

    def test_ReplacedDisks(self):
        with self.cluster() as cluster:
            cluster.create(3)
            self.put_rows(cluster)
            with cluster.load():
                # One replica's directory: its group takes it back.
                machine = cluster[2]
                machine.kill()
                shutil.rmtree(machine.replica_dir(1))
                machine.start()
                wait_for(lambda: cluster.run("health").returncode == 0, "the emptied replica votes again")
                # The whole disk of the node that bootstrapped: no waiting time, and no second cluster.
                cluster[1].destroy()
                cluster[1].start()
                wait_for(lambda: any(job["reason"] == "node_removed" for job in cluster.history()), "a replacement")
                report = self.assert_placed(cluster, copies=3, up=3)
                self.assertEqual(len(report["nodes"]), 3)
                # Another disk, so quickly that the controller leader has not missed the node yet.
                machine = cluster.holders(0)[-1]
                last_job = max(job["id"] for job in cluster.history())
                machine.destroy()
                machine.start()
                wait_for(lambda: any(job["reason"] == "node_removed" and job["id"] > last_job for job in cluster.history()),
                         "another replacement")
                self.assert_placed(cluster, copies=3, up=3)
                # A replica that hangs on a live node.
                cluster.ctl("node", "set", "--repair-after=4s")
                hung = cluster[3].replicas()[1]
                freeze(hung)
                wait_for(lambda: [job for job in repairs(cluster.history()) if job["step"] == "done"], "it is replaced")
                os.kill(hung, signal.SIGKILL)
                self.assert_placed(cluster, copies=3, up=3)
            self.assert_rows(cluster)

    def test_MassFailureWaits(self):
        with self.cluster() as cluster:
            cluster.create(7, "--repair-after=5s", "--shards=16", "--replicas=5")
            self.put_rows(cluster)
            victims = cluster.holders(1)[:2]
            for victim in victims:
                victim.kill()
            wait_for(lambda: all(cluster.node(victim)["silent_ms"] > 9000 for victim in victims), "the waiting time passes")
            report = cluster.report()
            self.assertEqual((report["health"], repairs(report["jobs"] + report["history"])), ("degraded", []))
            self.assertIn("2 of 7 nodes are silent at once", cluster.ctl("status"))
            cluster.ctl("node", "remove", victims[0].host)
            self.assert_placed(cluster, copies=5, up=5)
            self.assert_rows(cluster, ",".join(node["name"] for node in cluster.report()["nodes"]))

    def test_LostMajorityNeedsTheOperator(self):
        with self.cluster() as cluster:
            cluster.create(3, "--repair-after=3s", "--shards=4")
            self.put_rows(cluster)
            survivor = cluster[3]
            for number in (1, 2):
                cluster[number].kill()
                shutil.rmtree(cluster[number].replica_dir(1))
                cluster[number].start()
            wait_for(lambda: all(node["state"] == "up" for node in cluster.report()["nodes"]), "the nodes are back")
            kept = survivor.stored()
            self.assert_fails(cluster.run("node", "wait", "--wait-timeout=8s"), 7, "group 1")
            self.assertTrue(cluster.ctl("status").startswith("unavailable: group 1 has no leader"))
            self.assertEqual(survivor.stored(), kept)
            self.assertEqual([group["id"] for group in cluster.report()["groups"]], [0, 1])
            # The controllers lose their majority too, with both machines.
            for number in (1, 2):
                cluster[number].destroy()
            cluster.ctl_flags = [f"--controllers={survivor.address}"]
            self.assertTrue(cluster.run("status").stdout.startswith("unavailable: the controllers have no leader"))
            survivor.stop()
            for program, data in zip(("shardctrler", "shardkv"), kept, strict=True):
                subprocess.run([f"{cluster.bin}/{program}", "recover", f"--data={data}", "--confirm=recover"], check=True,
                               capture_output=True, timeout=60)
            survivor.start()
            self.assert_rows(cluster, survivor.address)
            cluster.ctl("node", "remove", cluster[1].host, cluster[2].host)
            token = cluster.ctl("node", "token")
            for number in (4, 5):
                cluster[number].start(f"--join={survivor.host}", f"--token={token}")
            self.assert_placed(cluster, copies=3, up=3)
            self.assert_rows(cluster, cluster[4].address)

    def test_OldControllersReturn(self):
        with self.cluster() as cluster:
            for number in (1, 2, 3):
                cluster[number].start("--insecure", f"--join={cluster.join}")
            cluster.ctl_flags = [f"--controllers={cluster.addresses}"]
            cluster.ctl("init", "--shards=4")
            cluster.settle(3)
            for number in (1, 2, 3):
                cluster[number].kill()
            survivor = cluster[3]
            for program, data in zip(("shardctrler", "shardkv"), survivor.stored(), strict=True):
                subprocess.run([f"{cluster.bin}/{program}", "recover", f"--data={data}", "--confirm=recover"], check=True,
                               capture_output=True, timeout=60)
            survivor.start()
            cluster.ctl_flags = [f"--controllers={survivor.address}"]
            cluster.ctl("node", "remove", "--no-wait", cluster[1].host, cluster[2].host)
            wait_for(lambda: cluster.node(survivor)["state"] == "up", "the recovered controller hears of its node")
            survivor.stop()
            # The old majority is back, and the recovered controller cannot start.
            for number in (1, 2):
                cluster[number].start()
            cluster.ctl("node", "list", f"--controllers={cluster[1].address},{cluster[2].address}")
            with (survivor.replica_dir(0) / "lock").open("a") as lock:
                fcntl.lockf(lock, fcntl.LOCK_EX)
                survivor.start()
                wait_for(lambda: "before a recovery" in cluster.run("health", survivor.address).stderr, "the node refuses them")
                self.assertRegex(cluster.run("health", survivor.address, "--json").stdout, '"healthy": ?false')

    def test_FormerOnlyNodeStops(self):
        """A machine is reverted to when its access rules listed no other node."""
        with self.cluster() as cluster:
            first, snapshot = cluster[1], cluster.work / "snapshot"
            flags = (f"--join={first.host}", f"--token={cluster.token}")
            first.start(*flags)
            cluster.ctl("init", *flags, "--shards=4")
            cluster.settle(1)
            self.assertEqual(first.stop(), 0)
            shutil.copytree(first.data, snapshot)
            for number in (1, 2, 3):
                cluster[number].start(*flags)
            self.assert_reverted_node_stops(cluster, snapshot)
            first.destroy()
            first.start(f"--join={cluster[2].host}", f"--token={cluster.token}")
            self.assert_placed(cluster, copies=3, up=3)
            self.assert_rows(cluster)

    def test_AbandonedGroup(self):
        with self.cluster() as cluster:
            cluster.create(4, "--repair-after=3s", "--shards=16", "--replicas=1")
            self.put_rows(cluster)
            cluster.ctl("backup", f"{cluster.work}/backup")
            victim = cluster.holders(2)[0]
            victim.destroy()
            self.assert_fails(cluster.run("node", "remove", victim.host, "--wait-timeout=8s"), 7, "group 2")
            self.assertTrue(cluster.ctl("status").startswith("unavailable: group 2 has no leader"))
            cluster.ctl("moves", "cancel")  # the group may have begun to retire before it was seen to be lost
            cluster.ctl("leave", "2", "--force")
            rebuild = ("config", "rebuild", "--force", "--without=2")
            phrase = re.search(r"Type '(.* without 4 shards)'", cluster.run(*rebuild, input="").stderr)[1]
            done = cluster.run(*rebuild, input=phrase + "\n")
            self.assertEqual(done.returncode, 0, f"typed '{phrase}'\n{done.stdout}{done.stderr}")
            for shard, owner in enumerate(json.loads(cluster.ctl("query", "--json"))["owners"]):
                if owner == 0:
                    cluster.ctl("move", str(shard), str((1, 3, 4)[shard % 3]))
            wait_for(lambda: not cluster.node(victim), "the node is forgotten")
            self.assert_placed(cluster, copies=1, up=3)
            cluster.ctl("restore", f"{cluster.work}/backup", "--overwrite")
            self.assert_rows(cluster)


if __name__ == "__main__":
    main()
