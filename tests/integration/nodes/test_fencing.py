"""Machines that return after `shardkv node recover`."""
from __future__ import annotations

import json
import shutil
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc
from fixture import NodesTest, main
from google.protobuf.any_pb2 import Any as Envelope
from nodes import Machine, Nodes, wait_for
from test_recovery import command, lose_replicas, read_until, run, use_only
from test_security import make_certificates, tls_flags

UNFENCED = "was lost in a recovery"


def kill(*machines: Machine) -> None:
    for machine in machines:
        machine.kill()


def signed(body: dict, files: Path) -> dict:
    text = "shardkv recovery\n" + json.dumps(body, sort_keys=True, separators=(",", ":"))
    done = subprocess.run(["openssl", "dgst", "-sha256", "-sign", f"{files}.key"], input=text.encode(), capture_output=True,
                          check=True, timeout=60)
    return {"body": body, "certificate": Path(f"{files}.pem").read_text(), "signature": done.stdout.hex()}


def offer(machine: Machine, record: object) -> bytes:
    """Returns the JSON of the response, which is empty after an error. Like JsonRequest and JsonResponse, Envelope has bytes in field 2."""
    request = json.dumps({"cluster_uid": machine.state()["cluster_uid"], "records": {"key": record}})
    with grpc.insecure_channel(machine.enrollment_address, options=[("grpc.enable_http_proxy", 0)]) as channel:
        call = channel.unary_unary("/shardkv.v1.Node/Superseded", Envelope.SerializeToString, Envelope.FromString)
        return call(Envelope(value=request.encode()), timeout=30).value


def accepts(machine: Machine, record: object) -> bool:
    return not json.loads(offer(machine, record))["refused"]


class Fencing(NodesTest):
    def recover(self, machine: Machine, lost: list[Machine], *flags: str) -> str:
        flags = (f"--lost={','.join(other.host for other in lost)}", *flags)
        wait_for(lambda: run(machine, "--dry-run", *flags).returncode == 0, "the survivors answer")
        done = run(machine, "--confirm=recover", *flags)
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
        return done.stdout

    def assert_fenced_at_start(self, machines: list[Machine]) -> None:
        for machine in machines:
            machine.log.unlink(missing_ok=True)
            machine.start()
        for machine in machines:
            wait_for(lambda machine=machine: set(machine.superseded_groups()) >= {0, 1}, "its replicas are set aside")
            self.assertNotIn("node.replica_started", machine.log.read_text().split("node.replica_superseded")[0])

    def assert_named(self, cluster: Nodes, machine: Machine) -> None:
        wait_for(lambda: f"{machine.address} {UNFENCED}" in cluster.run("status").stdout, "status names the machine")

    def test_FencesDespiteRateLimit(self):
        """The lost machine is a mock of an enrollment port whose rate limit is exhausted."""
        received = {}

        def superseded(request: Envelope, context: grpc.ServicerContext) -> Envelope:
            if request.ByteSize() >= 4096:
                context.set_trailing_metadata([("shardkv-code", "5")])  # BUSY
                context.abort(grpc.StatusCode.RESOURCE_EXHAUSTED, "too many requests")
            received.update(json.loads(request.value).get("records", {}))
            return Envelope(value=json.dumps({"records": received}).encode())

        with self.cluster() as cluster:
            survivor, lost = cluster[1], cluster[2]
            cluster.join = survivor.host
            cluster.create(1, "--shards=4", "--replicas=1")
            for number in range(1, 9):
                body = {"cluster_uid": survivor.state()["cluster_uid"], "tls": "built-in-ca", "node": survivor.address,
                        "from": number, "to": 100 + number, "lost": [lost.address]}
                wait_for(lambda body=body: accepts(survivor, signed(body, survivor.tls_dir / "node")), "it has the record")
            method = grpc.unary_unary_rpc_method_handler(superseded, Envelope.FromString, Envelope.SerializeToString)
            server = grpc.server(ThreadPoolExecutor(1), [grpc.method_handlers_generic_handler("shardkv.v1.Node", {"Superseded": method})])
            server.add_insecure_port(lost.enrollment_address)
            server.start()
            self.addCleanup(server.stop, None)
            wait_for(lambda: len(received) == 8, "all records arrive", seconds=30)

    def test_SurvivorAndCaReplaced(self):
        with self.cluster() as cluster:
            cluster.create(3, "--shards=4")
            lost, survivor, new = [cluster[1], cluster[2]], cluster[3], cluster[4]
            kill(*lost)
            self.recover(survivor, lost)
            use_only(cluster, survivor, new)
            new.start(f"--join={survivor.host}", f"--token={cluster.ctl('node', 'token')}")
            cluster.settle(2)
            cluster.ctl("node", "set", "--replicas=1")
            cluster.ctl("node", "remove", survivor.address)
            wait_for(lambda: not cluster.node(survivor), "the survivor has left")
            survivor.destroy()
            use_only(cluster, new)
            cluster.ctl("cert", "rotate", "begin")
            cluster.ctl("cert", "rotate", "finish", "--force")
            self.assert_fenced_at_start(lost)
            self.assertEqual(new.stop(), 0)

    def test_SurvivorWasDeclaredDead(self):
        """The lost machines return at new addresses, where no notification reaches them."""
        with self.cluster() as cluster:
            cluster.create(3, "--shards=4", "--repair-after=5s")
            lost, survivor = [cluster[1], cluster[2]], cluster[3]
            survivor.kill()
            wait_for(lambda: cluster.node(survivor)["state"] == "dead", "it is declared dead")
            wait_for(lambda: all(machine.state()["neighbors"][1:] == [survivor.address] for machine in lost), "it is the last neighbor")
            kill(*lost)
            self.recover(survivor.start(), lost)
            for old, new in zip(lost, (cluster[4], cluster[5])):
                old.data.rename(new.data)
                new.flags = [f"--join={cluster[4].host},{cluster[5].host}"]
            self.assert_fenced_at_start([cluster[4], cluster[5]])

    def test_SurvivorIsNoNeighbor(self):
        with self.cluster() as cluster:
            cluster.create(7, "--shards=1")
            machines = {cluster[number] for number in range(1, 8)}
            absent = cluster.holders(1)[-1]
            [distant] = machines - {absent, *map(cluster.at, absent.state()["neighbors"])}
            kill(*machines - {distant})
            body = {"cluster_uid": absent.state()["cluster_uid"], "node": distant.address, "from": 1, "to": 2}
            self.assertTrue(accepts(distant, signed(body, distant.tls_dir / "node")))
            absent.start(f"--join={absent.host}")
            wait_for(absent.recoveries_file.exists, "it has asked all nodes")

    def test_FencingWithOwnCa(self):
        with self.cluster() as cluster:
            certs = make_certificates(cluster, ["ann"], 3)
            for number in (1, 2, 3):
                cluster[number].start(f"--join={cluster.join}", *tls_flags(certs, f"n{number}"))
            cluster.ctl_flags = [f"--controllers={cluster.addresses}", *tls_flags(certs, "ann")]
            cluster.ctl("init", "--shards=4")
            cluster.settle(3)
            lost = [cluster[1], cluster[2]]
            kill(*lost)
            self.recover(cluster[3], lost, *tls_flags(certs, "n3"))
            self.assert_fenced_at_start(lost)

    def test_OnlyAuthenticRecords(self):
        with self.cluster() as cluster:
            cluster.create(4, "--shards=4")
            target, member, revoked, removed = (cluster[number] for number in range(1, 5))

            def record(machine: Machine, files: Path | None = None, **fields: int) -> dict:
                body = {"cluster_uid": target.state()["cluster_uid"], "node": machine.address, "from": 1, "to": 2}
                return signed(body | fields, files or machine.tls_dir / "node")

            cluster.ctl("node", "remove", removed.address)
            wait_for(lambda: removed.address not in target.state()["nodes"], "the node has left")
            cluster.ctl("user", "add", "worker", "--role=node")
            cluster.ctl("cert", "issue", "worker", f"--host={cluster[5].host}", f"--dir={cluster.work}/worker")
            worker = cluster.work / "worker" / "worker"
            for name, refused in {
                "removed": record(removed),
                "worker": record(cluster[5], worker),
                "worker as a node": record(member, worker),
                "another node's key": record(member, revoked.tls_dir / "node"),
                "another CA": record(member, make_certificates(cluster, [], 2) / "n2"),
                "another cluster": record(member, cluster_uid=7),
                "unsigned": {"body": record(member)["body"]},
                "altered": record(member) | {"body": record(member, to=3)["body"]},
                "empty": {},
            }.items():
                self.assertFalse(accepts(target, refused), name)
            self.assertEqual(offer(target, [None]), b"")
            self.assertFalse(target.recoveries_file.exists())
            self.assertTrue(accepts(target, record(revoked)))
            wait_for(member.recoveries_file.exists, "heartbeats relay the record")
            revoked.kill()
            cluster.ctl("cert", "revoke", f"{revoked.tls_dir}/node.pem")
            ids = iter(range(10, 1000))
            wait_for(lambda: not accepts(target, record(revoked, to=next(ids))), "the revocation arrives")

    def test_BothSidesRecovered(self):
        """Each side recovers a group of which the other side has the majority."""
        with self.cluster() as cluster:
            cluster.create(4, "--shards=16")
            self.put_rows(cluster)
            sides = [cluster[1], cluster[2]], [cluster[3], cluster[4]]
            for own, other in (sides, sides[::-1]):
                kill(*own, *other)
                use_only(cluster, *(machine.start() for machine in own))
                self.assertIn("recovered group", self.recover(own[0], other))
            for machine in sides[0]:
                machine.start()
            for own, other in (sides, sides[::-1]):
                use_only(cluster, *own)
                self.assert_named(cluster, other[0])
                self.assertFalse(any(set(machine.superseded_groups()) - {0} for machine in own))
            kill(*sides[0])
            cluster.settle(2)
            cluster.ctl("put", "after", "recovery")

    def test_ChosenSurvivorDies(self):
        with self.cluster() as cluster:
            cluster.create(5, "--shards=8", "--replicas=5")
            kill(cluster[4], cluster[5])
            self.put_rows(cluster)  # each write now needs both survivors
            lost = [cluster[3], cluster[4], cluster[5]]
            kill(*lost)
            with subprocess.Popen(command(cluster[1], "--confirm=recover"), stdout=subprocess.PIPE, text=True,
                                  env=cluster.environment) as process:
                read_until(process, "recovered group 1")
                process.kill()
            other = wait_for(lambda: next((cluster[n] for n in (1, 2) if 1 in set(cluster[n].superseded_groups())), None), "a copy is set aside")
            [chosen] = {cluster[1], cluster[2]} - {other}
            chosen.kill()
            self.assert_fails(run(other, "--confirm=recover"), 1, "group 1", "--use-superseded")
            self.assertIn("in superseded/1-", self.recover(other, [*lost, chosen], "--use-superseded"))
            use_only(cluster, other)
            self.assert_rows(cluster)
            self.assert_fenced_at_start([chosen])
            self.assert_rows(cluster)

    def test_UnreportedRecoveryIsRepeated(self):
        with self.cluster() as cluster:
            cluster.create(5, "--shards=4", "--replicas=5")
            survivors, lost = [cluster[1], cluster[2]], [cluster[3], cluster[4], cluster[5]]
            kill(*survivors, *lost)
            for machine in survivors:
                shutil.copytree(machine.data, f"{machine.data}.image")
                machine.start()
            self.recover(cluster[1], lost)
            wait_for(lambda: any(machine.logged("node.group_recovered") for machine in survivors), "the recovery is logged")
            other, chosen = sorted(survivors, key=lambda machine: machine.logged("node.group_recovered"))
            kill(*survivors)
            other.destroy()
            Path(f"{other.data}.image").rename(other.data)
            self.recover(other.start(), [*lost, chosen])
            self.assert_fenced_at_start([chosen])
            self.assertNotIn(1, set(other.superseded_groups()))

    def test_OnlyFencedMachinesRemain(self):
        with self.cluster() as cluster:
            cluster.create(3, "--shards=4")
            self.put_rows(cluster)
            lost, survivor = [cluster[1], cluster[2]], cluster[3]
            kill(*lost)
            self.recover(survivor, lost)
            self.assert_fenced_at_start(lost)
            survivor.destroy()
            self.assertNotIn("new CA", self.recover(lost[0], [survivor], "--use-superseded"))
            use_only(cluster, *lost)
            self.assert_rows(cluster)
            self.assert_placed(cluster, copies=2, up=2)

    def test_SupersededCopyWithLiveControllers(self):
        with self.cluster() as cluster:
            cluster.create(3, "--shards=4")
            cluster[2].kill()
            self.put_rows(cluster)
            first, image = cluster[1], cluster.work / "image"
            first.kill()
            replica = first.replica_dir(1)
            shutil.copytree(replica, image)
            lose_replicas([first, cluster[2]], 1)
            self.assertIn("recovered group 1", self.recover(first, []))
            cluster.settle(3)
            first.kill()
            shutil.rmtree(replica)
            image.rename(replica)
            lose_replicas([cluster[2], cluster[3]], 1)
            self.assertIn("in superseded/1-", self.recover(first.start(), [], "--use-superseded"))
            self.assert_rows(cluster)
            self.assert_placed(cluster, copies=3, up=3)
            wait_for(lambda: first.logged("group=1 ", f"config.applied config={json.loads(cluster.ctl('query', '--json'))['number']}"),
                     "the group follows the configs")

    def test_MovedSurvivorWithoutController(self):
        with self.cluster() as cluster:
            cluster.create(4, "--shards=4")
            survivor, *lost = cluster.holders(0)
            [moved] = {cluster[number] for number in range(1, 5)} - {survivor, *lost}
            kill(moved, *lost)
            moved.data.rename(cluster[5].data)
            cluster[5].start()
            wait_for(lambda: cluster[5].address in run(survivor, "--dry-run").stderr, "the command finds the node")
            self.assert_fails(run(survivor, "--confirm=recover"), 1, "new address")

    def test_AbandonedGroupReturns(self):
        with self.cluster() as cluster:
            cluster.create(3, "--shards=8")
            lost, survivor = [cluster[1], cluster[2]], cluster[3]
            kill(*lost)
            lose_replicas([survivor], 0, 1)
            self.recover(survivor, lost, "--abandon-shards")
            self.assert_fenced_at_start(lost)

    def test_RecoveryAfterExpiry(self):
        with self.cluster() as cluster:
            cluster.create(3, "--shards=4")
            lost, survivor = [cluster[1], cluster[2]], cluster[3]
            kill(survivor, *lost)
            survivor.set_faults(clock_offset_s=2 * 365 * 86400)
            cluster.environment |= survivor.environment
            self.recover(survivor.start(), lost)
            self.assert_fenced_at_start(lost)

    def test_LostAddressInAnotherCluster(self):
        with self.cluster() as cluster:
            cluster.create(3, "--shards=4")
            lost = [cluster[1], cluster[2]]
            for machine in lost:
                machine.destroy()
            flags = [f"--join={lost[0].host}", f"--token={cluster.token}"]
            lost[0].start(*flags)
            shutil.rmtree(cluster.profile)
            cluster.ctl("init", "--shards=4", *flags)
            self.assertIn("recovered group 1", self.recover(cluster[3], lost))
            cluster.ctl("put", "other", "cluster")
            self.assertFalse(set(lost[0].superseded_groups()))


if __name__ == "__main__":
    main()
