"""`shardkv node recover`: a cluster of nodes after a lost majority."""
from __future__ import annotations

import contextlib
import itertools
import json
import os
import shutil
import signal
import subprocess

from fixture import ROWS, NodesTest, main
from nodes import Machine, Nodes, wait_for
from ordered import add, merge, move, ranges, split
from processes import freeze
from test_security import make_certificates, tls_flags

ADVICE = "shardkv node recover"


def command(machine: Machine, *flags: str) -> list[str]:
    return [f"{machine.cluster.bin}/shardkv", "node", "recover", f"--data={machine.data}", *flags]


def run(machine: Machine, *flags: str, answer: str = "") -> subprocess.CompletedProcess[str]:
    return subprocess.run(command(machine, *flags), input=answer, env=machine.cluster.environment, capture_output=True,
                          text=True, timeout=600, check=False)


def read_until(process: subprocess.Popen[str], words: str) -> None:
    assert any(words in line for line in process.stdout), f"the command has not printed '{words}'"


def use_only(cluster: Nodes, *machines: Machine) -> None:
    cluster.addresses = ",".join(machine.address for machine in machines)
    (cluster.profile / "controllers").write_text(cluster.addresses)


def instances(cluster: Nodes) -> dict[int, set[str]]:
    """`status` omits the instance ID of a replica that answers late."""
    def ask():
        status = json.loads(cluster.ctl("status", "--json"))
        groups = [{"id": 0, "replicas": status["controllers"]}, *(group for group in status["groups"] if not group["departed"])]
        found = {group["id"]: {replica["foundation"] for replica in group["replicas"] if "foundation" in replica} for group in groups}
        return all(found.values()) and found
    return wait_for(ask, "a replica of each group answers")


def placement(cluster: Nodes) -> dict[int, set[Machine]]:
    return {group["id"]: {cluster.at(replica["node"]) for replica in group["replicas"]} for group in cluster.report()["groups"]}


def lose_replicas(machines: list[Machine], *groups: int) -> None:
    for machine in machines:
        machine.kill()
    for machine in machines:
        for group in groups:
            for path in machine.replica_dirs(group):
                shutil.rmtree(path)
        machine.start()


class Recovery(NodesTest):
    def recover(self, machine: Machine, *flags: str) -> str:
        done = run(machine, "--confirm=recover", *flags)
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
        return done.stdout

    def add_reader(self, cluster: Nodes) -> list[str]:
        certs = cluster.work / "certs"
        cluster.ctl("role", "add", "rows")
        cluster.ctl("role", "grant-permission", "rows", "read", "row/")
        cluster.ctl("user", "add", "shop", "--role=rows")
        cluster.ctl("cert", "issue", "shop", f"--dir={certs}")
        return [f"--tls-ca={cluster.profile}/ca.pem", f"--tls-cert={certs}/shop.pem", f"--tls-key={certs}/shop.key"]

    def assert_only_reads(self, cluster: Nodes, reader: list[str]) -> None:
        self.assertEqual(cluster.ctl(*reader, "get", "row/1"), ROWS["row/1"])
        for arguments in (("put", "row/1", "x"), ("user", "add", "other")):
            self.assertIn("permission", cluster.run("--timeout=30s", *reader, *arguments).stderr)

    def assert_advice(self, cluster: Nodes) -> None:
        def advises(name: str) -> bool:
            done = cluster.run(name, "--timeout=3s")
            return ADVICE in done.stdout + done.stderr
        for name in ("status", "health"):
            wait_for(lambda name=name: advises(name), f"{name} names the command")

    def test_OneSurvivor(self):
        with self.cluster() as cluster:
            cluster.create(3, "--shards=8")
            self.put_rows(cluster)
            survivor, lost = cluster[3], [cluster[1], cluster[2]]
            with cluster.connect() as db:
                for machine in lost:
                    machine.kill()
                self.assert_advice(cluster)
                wait_for(lambda: survivor.logged(ADVICE), "the log names the command")
                plan = self.recover(survivor, "--dry-run")
                self.assertIn(f"group 1: 1 of 3 voters left; recover from {survivor.address}", plan)
                self.assertIn("writes may be lost", plan)
                self.assert_fails(run(survivor, answer="yes\n"), 1, "not confirmed")
                self.assertFalse(survivor.logged("node.group_recovered"))
                done = run(survivor, f"--lost={lost[0].host},{lost[1].host}", answer="recover\n")
                self.assertEqual(done.returncode, 0, done.stderr)
                db.put("after", "recovery")
            self.assert_rows(cluster)
            # The old majority returns, and never runs.
            for machine in lost:
                machine.log.unlink()
                machine.start()
            for machine in lost:
                wait_for(lambda machine=machine: len(machine.superseded_groups()) == 3, "its replicas are set aside")
                self.assertNotIn("node.replica_started", machine.log.read_text().split("node.replica_superseded")[0])
            self.assertEqual(cluster.ctl("get", "after"), "recovery")
            use_only(cluster, survivor)
            token = cluster.ctl("node", "token")
            for machine in lost:
                machine.destroy()
                machine.start(f"--join={survivor.host}", f"--token={token}")
            self.assert_placed(cluster, copies=3, up=3)
            self.assert_rows(cluster)
            # An ordinary failure after a recovery removes no node.
            lost[0].kill()
            self.assertIn("nothing to recover", self.recover(survivor))
            self.assertEqual(cluster.node(lost[0])["mode"], "active")
            self.assert_fails(cluster.run("health"), 1, "check that its node is running")
            self.assertEqual(survivor.stop(), 0)

    def test_Refusals(self):
        with self.cluster() as cluster:
            survivor = cluster[3]
            self.assert_fails(run(survivor), 2, "node.json")
            self.assert_fails(run(survivor, "--lost=a:b:c"), 2, "address")
            cluster.create(3, "--shards=4")
            before = instances(cluster)
            # Only a node's certificate will do.
            copy = cluster[4].tls_dir
            copy.mkdir(parents=True)
            shutil.copy(survivor.state_file, copy.parent)
            for name in ("ca.pem", "root.pem", "root.key"):
                shutil.copy(cluster.profile / name, copy / name.replace("root", "node"))
            self.assert_fails(run(cluster[4]), 1, "node permission")
            self.assertIn("nothing to recover", self.recover(survivor))
            self.assert_fails(run(survivor, f"--lost={cluster[1].host}"), 1, cluster[1].address, "not lost")
            cluster[1].kill()
            self.assert_fails(run(cluster[1]), 1, "does not answer", "start")
            self.assertIn("nothing to recover", self.recover(survivor))
            freeze(cluster[2].process)
            self.assert_fails(run(survivor, "--confirm=recover"), 1, cluster[2].host, "answers")
            cluster[2].kill()
            self.assert_fails(run(survivor, f"--lost={cluster[1].host}"), 1, cluster[2].address, "does not answer")
            # A machine returns while the prompt waits.
            with subprocess.Popen(command(survivor), stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
                                  text=True, env=cluster.environment) as process:
                read_until(process, "may be lost")
                cluster[2].start()
                cluster.ctl("put", "key", "value")
                self.assertIn("has changed", process.communicate("recover\n", timeout=300)[1])
            self.assertEqual(instances(cluster), before)

    def test_DryRunSparesSlowMajority(self):
        with self.cluster() as cluster:
            cluster.create(3, "--shards=4")
            before = [cluster[number].replicas() for number in (1, 2, 3)]
            for number in (1, 2, 3):
                cluster[number].signal_replica(1, signal.SIGSTOP)
            with subprocess.Popen(command(cluster[1], "--dry-run"), stdout=subprocess.PIPE, text=True,
                                  env=cluster.environment) as process:
                with contextlib.suppress(subprocess.TimeoutExpired):
                    process.wait(12)  # the first status request to each replica times out
                for number in (1, 2, 3):
                    cluster[number].signal_replica(1, signal.SIGCONT)
                self.assertIn("nothing to recover", process.communicate(timeout=300)[0])
            self.assertEqual([cluster[number].replicas() for number in (1, 2, 3)], before)

    def test_SeveralSurvivors(self):
        with self.cluster() as cluster:
            cluster.create(6, "--shards=16")
            self.put_rows(cluster)
            machines, holders, before = [cluster[number] for number in range(1, 7)], placement(cluster), instances(cluster)

            def forced(lost: tuple[Machine, ...]) -> set[int]:
                return {group for group, nodes in holders.items() if len(nodes - set(lost)) == 1}

            choices = [lost for count in (2, 3) for lost in itertools.combinations(machines, count)
                       if all(nodes - set(lost) for nodes in holders.values()) and set(holders) - forced(lost) - {0}]
            lost = max(choices, key=lambda lost: (bool(forced(lost) - {0}), 0 not in forced(lost), len(forced(lost))))
            for machine in lost:
                machine.destroy()
            survivors = [machine for machine in machines if machine not in lost]
            use_only(cluster, *survivors)
            self.assert_advice(cluster)
            self.recover(survivors[0])
            after = instances(cluster)
            self.assertEqual({group for group in after if before[group].isdisjoint(after[group])}, forced(lost) & set(after))
            self.assert_rows(cluster)
            self.assertEqual(len(self.assert_placed(cluster, copies=3, up=len(survivors))["nodes"]), len(survivors))
            self.assert_rows(cluster)

    def test_BestLogAndInterruption(self):
        with self.cluster() as cluster:
            cluster.create(5, "--shards=8", "--replicas=5")
            stale, best = cluster[1], cluster[2]
            stale.kill()
            self.put_rows(cluster)
            wait_for(lambda: cluster.run("health", best.address).returncode == 0, "the other survivor is healthy")
            cluster[3].destroy()
            self.put_rows(cluster)  # each write now needs `best`
            for number in (2, 4, 5):
                cluster[number].kill()
            use_only(cluster, stale.start(), best.start())
            wait_for(lambda: best.address in run(stale, "--dry-run").stdout.split("\n")[0], "both nodes answer")
            for count, words in enumerate((f"recovered group 1 on {best.address}", "recovered the controllers"), 1):
                with subprocess.Popen(command(stale, "--confirm=recover"), stdout=subprocess.PIPE, text=True,
                                      env=cluster.environment) as process:
                    read_until(process, words)
                    process.kill()
                wait_for(lambda count=count: best.log.read_text().count("node.group_recovered") >= count, "the recovery is logged")
                best.kill()
                best.start()
                wait_for(lambda: run(best, "--dry-run").returncode == 0, "the node is back")
            self.recover(stale)
            self.assertEqual(best.log.read_text().count("node.group_recovered"), 2)
            self.assert_rows(cluster)
            self.assert_placed(cluster, copies=2, up=2)

    def test_StaleController(self):
        """The only controller left knows neither the fourth node, nor its group, nor the user."""
        with self.cluster() as cluster:
            cluster.create(3, "--shards=16")
            self.put_rows(cluster)
            first, image = cluster[1], cluster.work / "image"
            first.stop()
            controller = first.replica_dir(0)
            shutil.copytree(controller, image)
            first.start()
            cluster[4].start()
            wait_for(lambda: len(cluster.settle(4)["groups"]) == 5, "a fourth group")
            reader = self.add_reader(cluster)
            self.assert_only_reads(cluster, reader)
            first.kill()
            cluster[2].destroy()
            lose_replicas([cluster[3]], 0)
            shutil.rmtree(controller)
            image.rename(controller)
            use_only(cluster, first.start(), cluster[3], cluster[4])
            wait_for(lambda: run(first, "--dry-run", f"--lost={cluster[2].host}").returncode == 0, "the nodes are back")
            output = self.recover(cluster[4])
            self.assertIn(f"recovered the controllers on {first.address}", output)
            self.assertNotRegex(output, "recovered group|new CA")
            self.assert_rows(cluster)
            self.assert_only_reads(cluster, reader)
            self.assert_placed(cluster, copies=3, up=3)
            self.assert_rows(cluster)

    def test_RecoveryKeepsRanges(self):
        with self.cluster() as cluster:
            cluster.create(3, "--shards=8")
            add(cluster, "row/")
            self.put_rows(cluster)
            self.assert_fails(cluster.run(*self.add_reader(cluster), "ordered", "split", "row/2"), 1, "admin")
            split(cluster, "row/2")
            move(cluster, "row/2")
            for number in (1, 2):
                cluster[number].destroy()
            lose_replicas([cluster[3]], 0)
            use_only(cluster, cluster[3])
            self.assert_advice(cluster)
            self.recover(cluster[3])
            # The owners may change, because a single node retires its second group.
            self.assertEqual([(item.shard, item.start) for item in ranges(cluster)], [(8, b"row/"), (9, b"row/2")])
            merge(cluster, "row/2")
            self.assert_rows(cluster)

    def test_AllControllersLost(self):
        with self.cluster() as cluster:
            cluster.create(3, "--shards=8")
            self.put_rows(cluster)
            reader = self.add_reader(cluster)
            self.assert_only_reads(cluster, reader)
            survivor = cluster[3]
            for number in (1, 2):
                cluster[number].destroy()
            lose_replicas([survivor], 0)
            use_only(cluster, survivor)
            self.assert_advice(cluster)
            self.assertRegex(self.recover(survivor), "(?s)new CA.*No backups are scheduled")
            self.assert_rows(cluster)
            self.assert_only_reads(cluster, reader)
            cluster.ctl("cert", "rotate", "begin")
            token = cluster.ctl("node", "token")
            for number in (4, 5):
                cluster[number].start(f"--join={survivor.host}", f"--token={token}")
            self.assert_placed(cluster, copies=3, up=3)
            self.assert_only_reads(cluster, reader)
            cluster.ctl("cert", "issue", "shop", f"--dir={cluster.work}/certs")
            cluster.ctl("cert", "rotate", "finish")
            self.assertEqual((survivor.tls_dir / "ca.pem").read_text().count("BEGIN"), 1)
            cluster.ctl("role", "grant-permission", "rows", "write", "row/")
            wait_for(lambda: cluster.run(*reader, "put", "row/new", "x").returncode == 0, "the groups follow the new controllers")

    def test_RecoveryWithOwnCa(self):
        with self.cluster() as cluster:
            certs = make_certificates(cluster, ["ann", "bob"], 3)
            for number in (1, 2, 3):
                cluster[number].start(f"--join={cluster.join}", *tls_flags(certs, f"n{number}"))
            cluster.ctl_flags = [f"--controllers={cluster.addresses}", *tls_flags(certs, "ann")]
            cluster.ctl("init", "--cluster=prod", "--shards=4")
            cluster.settle(3)
            cluster.ctl("put", "a", "b")
            cluster[1].destroy()
            lose_replicas([cluster[2], cluster[3]], 0)
            self.assert_fails(run(cluster[3]), 2, "--tls-ca")
            # A survivor whose certificate is refused must not count as lost.
            cluster[2].kill()
            cluster[2].start(f"--join={cluster.join}", *tls_flags(certs, "n1"))
            wait_for(lambda: "accepts connections" in run(cluster[3], "--dry-run", *tls_flags(certs, "n3")).stderr, "it listens")
            self.assert_fails(run(cluster[3], "--confirm=recover", *tls_flags(certs, "n3")), 1, "may still have its data", "--lost")
            cluster[2].kill()
            cluster[2].start(f"--join={cluster.join}", *tls_flags(certs, "n2"))
            flags = [f"--lost={cluster[1].host}", *tls_flags(certs, "n3")]
            wait_for(lambda: run(cluster[3], "--dry-run", *flags).returncode == 0, "the nodes are back")
            self.assertNotIn("new CA", self.recover(cluster[3], *flags))
            self.assertEqual(cluster.ctl("get", "a"), "b")
            self.assert_fails(cluster.run("user", "list", "--timeout=30s", *tls_flags(certs, "bob")), 1, "no user 'bob'")
            self.assert_placed(cluster, copies=2, up=2)

    def test_LostShardsNeedConsent(self):
        with self.cluster() as cluster:
            machines = [cluster[number].start("--insecure", f"--join={cluster.join}") for number in (1, 2, 3)]
            cluster.ctl_flags = [f"--controllers={cluster.addresses}"]
            cluster.ctl("init", "--shards=8")
            cluster.settle(3)
            self.put_rows(cluster)
            lose_replicas(machines, 0, 2)
            wait_for(lambda: "4 of the shards" in run(cluster[1], "--dry-run", "--lost=").stdout, "the plan has the loss")
            self.assert_fails(run(cluster[1], "--confirm=recover"), 1, "--abandon-shards")
            self.recover(cluster[1], "--abandon-shards")
            cluster.settle(3)
            with cluster.connect() as db:
                self.assertTrue(0 < sum(row is not None for row in db.get_many(ROWS)) < len(ROWS))

    def check_stale_source(self, loses_controllers: bool) -> None:
        """The only replica left of group 1 has missed the migration of a shard to group 2."""
        with self.cluster() as cluster:
            cluster.create(3, "--shards=8")
            cluster.ctl("balance", "--auto=off")
            survivor, image = cluster[3], cluster.work / "image"
            survivor.stop()
            source = survivor.replica_dir(1)
            shutil.copytree(source, image)
            survivor.start()
            cluster.ctl("config", "save", str(cluster.work / "configs"))
            configs = [json.loads(line) for line in (cluster.work / "configs").read_text().splitlines() if '"owners"' in line]
            shard = configs[-1]["owners"].index(1)
            cluster.ctl("move", str(shard), "2")
            wait_for(lambda: survivor.logged("shard.absent", f"shard={shard} "), "the source drops the shard")
            cluster[1].destroy()
            self.put_rows(cluster)  # each write now needs the survivor
            cluster[2].destroy()
            survivor.kill()
            survivor.log.unlink()
            shutil.rmtree(source)
            image.rename(source)
            lose_replicas([survivor], *([0] if loses_controllers else []))
            use_only(cluster, survivor)
            wait_for(lambda: run(survivor, "--dry-run").returncode == 0, "the node is back")
            self.recover(survivor)
            wait_for(lambda: survivor.logged("shard.absent", f"shard={shard} ") or survivor.logged("shard.stays"), "a decision")
            self.assertFalse(survivor.logged("shard.stays"))
            self.assertFalse(cluster.report()["settings"]["paused"])
            with cluster.connect() as db:  # five of the eight shards
                self.assertGreater(sum(row is not None for row in db.get_many(ROWS)), len(ROWS) * 4.5 / 8)

    def test_StaleSource(self):
        self.check_stale_source(loses_controllers=False)

    def test_StaleSourceWithoutControllers(self):
        self.check_stale_source(loses_controllers=True)

    def test_SurvivorWithNewAddress(self):
        with self.cluster() as cluster:
            cluster.create(3, "--shards=4")
            self.put_rows(cluster)
            cluster[1].destroy()
            cluster[2].kill()
            lose_replicas([cluster[3]], 0)
            cluster[2].data.rename(cluster[4].data)
            cluster[4].start()
            wait_for(lambda: "new address" in run(cluster[3], "--dry-run").stderr, "the command finds the node")
            self.assert_fails(run(cluster[3], "--confirm=recover"), 1, "may still have its data", "--lost")
            self.assert_fails(run(cluster[4]), 1, "start it at", cluster[2].address)
            cluster[4].kill()
            cluster[4].data.rename(cluster[2].data)
            use_only(cluster, cluster[2].start(), cluster[3])
            wait_for(lambda: run(cluster[3], "--dry-run", f"--lost={cluster[1].host}").returncode == 0, "the node is back")
            self.assertNotRegex(self.recover(cluster[3]), "recovered group|new CA")
            self.assert_rows(cluster)

    def test_RunningMajorityReturns(self):
        """The lost machines were only suspended."""
        with self.cluster() as cluster:
            cluster.create(3, "--shards=4")
            lost = [cluster[1], cluster[2]]
            processes = [pid for machine in lost for pid in machine.pids()]
            for pid in processes:
                freeze(pid)
            self.recover(cluster[3], f"--lost={lost[0].host},{lost[1].host}")
            cluster.ctl("put", "after", "recovery")
            for pid in processes:
                os.kill(pid, signal.SIGCONT)
            wait_for(lambda: all(len(machine.superseded_groups()) == 2 for machine in lost), "the replicas stop")
            self.assertEqual(cluster.ctl("get", "after"), "recovery")
            self.assert_placed(cluster, copies=1, up=1)


if __name__ == "__main__":
    main()
