"""A group is recovered from a replica that has missed a migration."""
from __future__ import annotations

import json
import shutil
import subprocess

from fixture import ROWS, NodesTest, main
from nodes import wait_for
from test_recovery import command, read_until, run, use_only


class StaleSurvivor(NodesTest):
    def test_InterruptedWithPendingReturn(self):
        with self.cluster() as cluster:
            cluster.create(3, "--shards=8")
            cluster.ctl("balance", "--auto=off")
            survivor, image = cluster[3], cluster.work / "image"
            survivor.stop()
            source = survivor.stored()[1]
            shutil.copytree(source, image)
            survivor.start()
            cluster.ctl("config", "save", str(cluster.work / "configs"))
            configs = [json.loads(line) for line in (cluster.work / "configs").read_text().splitlines() if '"owners"' in line]
            shard = configs[-1]["owners"].index(1)
            cluster.ctl("move", str(shard), "2")
            wait_for(lambda: survivor.logged("shard.absent", f"shard={shard} "), "group 1 drops the shard")
            self.put_rows(cluster)

            # Only group 1 loses its majority.
            machines = [cluster[number] for number in (1, 2, 3)]
            for machine in machines:
                machine.kill()
            for machine in machines:
                shutil.rmtree(machine.stored()[1])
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


if __name__ == "__main__":
    main()
