"""A group is recovered from a replica that has missed a migration."""
from __future__ import annotations

import json
import re
import shutil
import subprocess

from fixture import ROWS, NodesTest, main
from nodes import Nodes, wait_for
from ordered import add, merge, move, split
from test_backups import DAILY, await_point
from test_recovery import command, lose_replicas, read_until, run, use_only


def owners(cluster: Nodes) -> list[int]:
    return json.loads(cluster.ctl("query", "--json"))["owners"]


def assign_unowned(cluster: Nodes) -> None:
    while 0 in (found := owners(cluster)):
        cluster.ctl("move", str(found.index(0)), str(max(found)))


class StaleSurvivor(NodesTest):
    def test_InterruptedWithPendingReturn(self):
        with self.cluster() as cluster:
            cluster.create(3, "--shards=8")
            cluster.ctl("balance", "--auto=off")
            survivor, image = cluster[3], cluster.work / "image"
            survivor.stop()
            source = survivor.replica_dir(1)
            shutil.copytree(source, image)
            survivor.start()
            shard = owners(cluster).index(1)
            cluster.ctl("move", str(shard), "2")
            wait_for(lambda: survivor.logged("shard.absent", f"shard={shard} "), "group 1 drops the shard")
            self.put_rows(cluster)

            # Only group 1 loses its majority.
            machines = [cluster[number] for number in (1, 2, 3)]
            for machine in machines:
                machine.kill()
            for machine in machines:
                shutil.rmtree(machine.replica_dir(1))
            image.rename(source)
            survivor.log.unlink()
            use_only(cluster, cluster[2].start(), survivor.start())
            cluster.ctl("move", str(shard), "1", "--force")
            wait_for(lambda: "recover from" in run(survivor, "--dry-run", f"--lost={cluster[1].host}").stdout, "a plan")
            with subprocess.Popen(command(survivor, "--confirm=recover"), stdout=subprocess.PIPE, text=True,
                                  env=cluster.environment) as process:
                read_until(process, "recovered group 1")
                process.kill()
            survivor.kill()
            survivor.start()

            wait_for(lambda: survivor.logged("shard.installed", f"shard={shard} ", "source=2") or survivor.logged("shard.stays"),
                     "the shard returns")
            with cluster.connect() as db:  # five of the eight shards were in group 2
                self.assertGreater(sum(row is not None for row in db.get_many(ROWS)), len(ROWS) * 4.5 / 8)
            self.assertFalse(cluster.report()["settings"]["paused"])

    def test_MissedIncomingShard(self):
        with self.cluster() as cluster:
            cluster.create(3, "--shards=8")
            cluster.ctl("balance", "--auto=off")
            survivor, image = cluster[3], cluster.work / "image"
            survivor.stop()
            destination = survivor.replica_dir(1)
            shutil.copytree(destination, image)
            survivor.start()
            shard = owners(cluster).index(2)
            cluster.ctl("move", str(shard), "1")
            wait_for(lambda: survivor.logged("shard.absent", f"shard={shard} "), "group 2 drops the shard")
            for number in (1, 2, 3):
                cluster[number].kill()
            shutil.rmtree(destination)
            image.rename(destination)
            use_only(cluster, survivor.start())
            wait_for(lambda: run(survivor, "--dry-run").returncode == 0, "the node is back")

            self.assert_fails(run(survivor, "--confirm=recover"), 1, f"lost shards: {shard}\n")
            rebuild = ("config", "rebuild", "--force", "--timeout=5s")
            phrase = re.search("Type '(.*)' to", cluster.run(*rebuild, input="").stderr)[1]
            self.assertIn("done", cluster.run(*rebuild, input=phrase).stdout)
            assign_unowned(cluster)
            self.assertEqual(run(survivor).returncode, 0)
            self.put_rows(cluster)

    def test_MissedSplitsAndMerges(self):
        """The surviving controller is current, but group 1 alone has the keys of a range that it has passed on."""
        with self.cluster() as cluster:
            cluster.create(3, "--shards=8")
            cluster.ctl("balance", "--auto=off")
            add(cluster, "row/")
            move(cluster, "row/", 1)
            split(cluster, "row/5")
            self.put_rows(cluster)
            destination = f"{cluster.work}/backup"
            cluster.ctl("backup", "schedule", destination, *DAILY)
            await_point(cluster)
            survivor, image = cluster[3], cluster.work / "image"
            survivor.stop()
            replica = survivor.replica_dir(1)
            shutil.copytree(replica, image)
            survivor.start()
            merge(cluster, "row/5")
            split(cluster, "row/6")
            move(cluster, "row/6", 2)
            split(cluster, "row/8")
            cluster.ctl("put", "row/7x", "newer")
            move(cluster, "row/8", 1)
            await_point(cluster)
            for number in (1, 2, 3):
                cluster[number].kill()
            shutil.rmtree(replica)
            image.rename(replica)
            use_only(cluster, survivor.start())
            wait_for(lambda: run(survivor, "--dry-run").returncode == 0, "the node is back")

            done = run(survivor, "--confirm=recover")
            self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
            self.assert_rows(cluster)
            self.assertEqual(cluster.ctl("get", "row/7x"), "newer")
            await_point(cluster)
            cluster.ctl("backup", "verify", destination)

    def test_LostGroupIsStillListed(self):
        """The surviving controller has the newest config, which lists the lost group."""
        with self.cluster() as cluster:
            cluster.create(3, "--shards=8")
            self.put_rows(cluster)
            cluster[1].destroy()
            cluster[2].destroy()
            lose_replicas([cluster[3]], 2)
            use_only(cluster, cluster[3])
            wait_for(lambda: run(cluster[3], "--dry-run").returncode == 0, "the node is back")
            done = run(cluster[3], "--confirm=recover", "--abandon-shards")
            self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
            assign_unowned(cluster)
            self.put_rows(cluster)


if __name__ == "__main__":
    main()
