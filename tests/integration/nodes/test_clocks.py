"""Wrong clocks and expired certificates. Clients always have the right time."""
from __future__ import annotations

import os
import shutil
import subprocess
import time
from pathlib import Path

from fixture import NodesTest, main
from nodes import wait_for
from test_security import make_certificates, tls_flags

YEAR = 365 * 86400


def in_1970():
    return 3600 - int(time.time())


def is_valid(machine, offset_s=0):
    tls = machine.tls_dir
    return subprocess.run(["openssl", "verify", "-attime", str(int(time.time()) + offset_s), "-CAfile", tls / "ca.pem",
                           tls / "node.pem"], capture_output=True, timeout=30, check=False).returncode == 0


def set_clocks(machines, offset_s):
    for machine in machines:
        machine.set_faults(clock_offset_s=offset_s)


def restart(machines):
    """Without a join token."""
    for machine in machines:
        machine.kill()
    for machine in machines:
        machine.log.unlink()
        machine.start(f"--join={machine.cluster.join}")
    wait_for(lambda: all(machine.logged("node.ready") for machine in machines), "all nodes reach the controllers")


class Clocks(NodesTest):
    def assert_recovers(self, cluster, up):
        wait_for(lambda: cluster.run("node", "wait", "--wait-timeout=5s").returncode == 0, "the cluster serves")
        cluster.settle(up)
        self.assert_rows(cluster)

    def test_AllClocksWrong(self):
        with self.cluster() as cluster:
            machines = [cluster[number] for number in (1, 2, 3)]
            set_clocks(machines, in_1970())
            cluster.create(3, "--shards=4")
            self.put_rows(cluster)
            set_clocks(machines, 0)
            wait_for(lambda: not any(is_valid(machine, 2 * YEAR) for machine in machines), "certificates have their TTL")

            set_clocks(machines, 5 * YEAR)
            wait_for(lambda: all(is_valid(machine, 5 * YEAR) for machine in machines), "renewal")
            self.assert_recovers(cluster, 3)
            token = cluster.ctl("node", "token")

            set_clocks(machines, 150 * YEAR)  # after the CA's end
            restart(machines)
            set_clocks(machines, 0)
            self.assert_recovers(cluster, 3)
            cluster[4].start(f"--join={cluster.join}", f"--token={token}")
            wait_for(lambda: cluster[4].logged("node.not_enrolled", "expired"), "a token from the future is refused")

    def test_OneClockWrong(self):
        with self.cluster() as cluster:
            set_clocks(cluster.machines.values(), 0)
            cluster.create(3, "--shards=4")
            self.put_rows(cluster)
            machine = cluster.holders(0)[-1]
            for offset_s in (40 * YEAR, in_1970()):
                set_clocks([machine], offset_s)
                restart([machine])
                wait_for(lambda: cluster.run("get", "row/1", f"--controllers={machine.address}").returncode == 0,
                         "the machine accepts clients")
                self.assert_rows(cluster, machine.address)
                self.assertTrue(is_valid(machine))
            set_clocks([machine], 0)
            self.assert_recovers(cluster, 3)

    def test_OwnCaWaitsForClock(self):
        with self.cluster() as cluster:
            certs, machines = make_certificates(cluster, ["root"], 3), [cluster[number] for number in (1, 2, 3)]
            cluster.ctl_flags = [f"--controllers={cluster.addresses}", *tls_flags(certs, "root")]

            def boot(chosen, offset_s):
                for machine in chosen:
                    machine.kill()
                set_clocks(chosen, offset_s)
                for machine in chosen:
                    machine.log.unlink(missing_ok=True)
                    machine.start(f"--join={cluster.join}", *tls_flags(certs, f"n{machines.index(machine) + 1}"))
                wait_for(lambda: all(machine.logged("node.certificate_not_valid", "clock") for machine in chosen),
                         "the nodes say why they wait")

            def is_health(word):
                return word in cluster.run("status", "--timeout=5s").stdout.partition("\n")[0]
            boot(machines, in_1970())
            set_clocks(machines, 0)
            cluster.ctl("init", "--shards=4")
            cluster.settle(3)
            for chosen, offset_s in ((machines[:1], 40 * YEAR), (machines[2:], in_1970()), (machines, 40 * YEAR)):
                boot(chosen, offset_s)
                if chosen == machines:
                    self.assertFalse(is_health("healthy"))
                else:
                    wait_for(lambda: is_health("degraded"), "status notices the missing node")
                    cluster.ctl("append", "a", "x")
                set_clocks(chosen, 0)
                wait_for(lambda: is_health("healthy"), "the nodes continue without a restart")
            self.assertEqual(cluster.ctl("get", "a"), "xx")

    def test_OffForYears(self):
        with self.cluster() as cluster:
            set_clocks(cluster.machines.values(), 0)
            cluster.create(6, "--shards=4")
            self.put_rows(cluster)
            cluster.ctl("user", "add", "ann", "--role=admin")
            cluster.ctl("cert", "issue", "ann", f"--dir={cluster.work}")
            controllers = cluster.holders(0)
            removed, revoked, plain = (cluster[number] for number in range(1, 7) if cluster[number] not in controllers)
            shutil.copytree(plain.tls_dir, cluster.work, dirs_exist_ok=True)
            cluster.ctl("node", "remove", removed.host)
            cluster.ctl("cert", "revoke", str(revoked.tls_dir / "node.pem"))
            for machine in cluster.machines.values():
                machine.kill()
            set_clocks(cluster.machines.values(), 2 * YEAR)
            for machine in (removed, revoked):
                machine.log.unlink()
                machine.start()
            members = [*controllers, plain]
            restart(members)
            wait_for(lambda: all(is_valid(machine, 2 * YEAR) for machine in members), "renewal")
            for machine in (removed, revoked):
                wait_for(lambda machine=machine: machine.logged("node.refused") or machine.logged("node.no_contact"),
                         "the cluster refuses it")
                self.assertFalse(is_valid(machine, 2 * YEAR))
                machine.kill()
            self.assert_rows(cluster, plain.address)

            def is_accepted(name):
                return cluster.run("query", f"--controllers={plain.address}", "--timeout=3s", f"--tls-ca={cluster.work}/ca.pem",
                                   f"--tls-cert={cluster.work}/{name}.pem", f"--tls-key={cluster.work}/{name}.key").returncode == 0
            self.assertFalse(is_accepted("ann"))
            wait_for(lambda: is_accepted("node"), "an expired node certificate counts while a node is missing")
            cluster.ctl("node", "remove", revoked.host)
            with cluster.load(plain.address):
                wait_for(lambda: not is_accepted("node"), "it no longer counts")

    def test_PostdatedByOldRelease(self):
        """Release 0.4.0 has created the CA and all certificates while the clocks were ahead."""
        with self.cluster() as cluster:
            machines = [cluster[number] for number in (1, 2, 3)]
            set_clocks(machines, 14 * YEAR)
            current, environment = cluster.bin, cluster.environment
            cluster.bin, cluster.environment = Path(os.environ["SHARDKV_OLD_BIN_DIR"]), environment | machines[0].environment
            cluster.create(3, "--shards=4")
            cluster.ctl("put", "a", "b")
            for machine in machines:
                machine.kill()
            cluster.bin, cluster.environment = current, environment
            set_clocks(machines, 0)
            restart(machines)
            wait_for(lambda: all(map(is_valid, machines)), "the CA and the certificates are valid today")
            shutil.copy(machines[0].tls_dir / "ca.pem", cluster.profile)
            self.assertEqual(cluster.ctl("get", "a"), "b")


if __name__ == "__main__":
    main()
