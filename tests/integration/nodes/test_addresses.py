"""Machines that keep their disks and get other addresses."""
from __future__ import annotations

import contextlib
import shutil
import socket

from fixture import NodesTest, main
from node_layout import CONTROLLER_PORT, FIRST_REPLICA_PORT
from nodes import wait_for
from test_security import make_certificates, tls_flags


def move_disks(cluster, moves):
    """Switches the machines off, and puts the disk of each key into the machine that is its value."""
    for old in moves:
        cluster[old].kill()
        cluster[old].data.rename(cluster.work / f"disk{old}")
    for old, new in moves.items():
        (cluster.work / f"disk{old}").rename(cluster[new].data)


def use_addresses(cluster, numbers):
    cluster.join = ",".join(cluster[number].host for number in numbers)
    cluster.addresses = ",".join(cluster[number].address for number in numbers)
    cluster.environment["SHARDKV_CONTROLLERS"] = cluster.addresses
    if cluster.profile.exists():
        (cluster.profile / "controllers").write_text(cluster.addresses)


def replica_ids(report):
    return {replica["id"] for group in report["groups"] for replica in group["replicas"]}


class Addresses(NodesTest):
    def assert_moves(self, cluster, moves, join, flags=lambda _: ()):
        before = cluster.report()
        names = {cluster[old].address: cluster[new].address for old, new in moves.items()}
        move_disks(cluster, moves)
        use_addresses(cluster, join)
        for number in moves.values():
            cluster[number].log.unlink(missing_ok=True)
            cluster[number].start(f"--join={cluster.join}", *flags(number))
        wait_for(lambda: all(cluster[number].logged("node.ready") for number in moves.values()), "all have moved")
        after = cluster.settle(len(before["nodes"]))
        self.assertEqual({node["name"] for node in after["nodes"]},
                         {names.get(node["name"], node["name"]) for node in before["nodes"]})
        self.assertEqual(replica_ids(after), replica_ids(before))

    def test_AddressesChange(self):
        with self.cluster() as cluster:
            cluster.create(3, "--shards=8")
            self.put_rows(cluster)
            with cluster.load():
                self.assert_moves(cluster, {3: 4}, [1, 2, 4])
            self.assert_moves(cluster, {1: 5, 2: 6}, [4, 5, 6])
            self.assert_moves(cluster, {4: 5, 5: 6, 6: 4}, [4, 5, 6])
            self.assert_rows(cluster)

    def test_FiveAddressesChange(self):
        """--join names only one of the controllers' machines, and the certificates have expired."""
        with self.cluster() as cluster:
            cluster.create(5, "--shards=12")
            self.put_rows(cluster)
            controllers = cluster.holders(0)
            moves = {number: number + 4 for number in range(1, 6)}
            for number in moves.values():
                cluster[number].set_faults(clock_offset_s=400 * 86400)
            self.assert_moves(cluster, moves, [new for old, new in moves.items() if cluster[old] not in controllers[1:]])
            self.assert_rows(cluster)

    def test_AddressesChangeWithoutOneMachine(self):
        with self.cluster() as cluster:
            cluster.create(3, "--shards=4")
            self.put_rows(cluster)
            move_disks(cluster, {1: 3, 2: 4, 3: 5})
            use_addresses(cluster, [3, 4, 5])
            for number in (3, 4):
                cluster[number].start(f"--join={cluster.join}")
            wait_for(lambda: cluster.run("put", "a", "b").returncode == 0, "two machines serve")
            self.assertEqual([node["mode"] for node in cluster.report()["nodes"]], ["active"] * 3)
            cluster[5].start(f"--join={cluster.join}")
            self.assert_placed(cluster, copies=3, up=3)
            self.assert_rows(cluster)

    def test_InsecureAddressesChange(self):
        with self.cluster("--insecure") as cluster:
            use_addresses(cluster, [1, 2, 3])
            for number in (1, 2, 3):
                cluster[number].start(f"--join={cluster.join}")
            cluster.ctl("init", "--shards=4")
            cluster.settle(3)
            self.put_rows(cluster)
            self.assert_moves(cluster, {1: 2, 2: 1, 3: 4}, [1, 2, 4])
            self.assert_rows(cluster)

    def test_OwnCaAddressesChange(self):
        with self.cluster() as cluster:
            certs = make_certificates(cluster, ["ann"], 7)

            def flags(number):
                return tls_flags(certs, f"n{number}")
            use_addresses(cluster, [1, 2, 3])
            for number in (1, 2, 3):
                cluster[number].start(f"--join={cluster.join}", *flags(number))
            cluster.ctl_flags = tls_flags(certs, "ann")
            cluster.ctl("init", "--shards=4")
            cluster.settle(3)
            cluster.ctl("put", "a", "b")
            self.assert_moves(cluster, {1: 4, 2: 5, 3: 6}, [4, 5, 6], flags)
            cluster.ctl("user", "add", cluster[7].host, "--role=node")
            self.assert_moves(cluster, {6: 7}, [4, 5, 7], flags)
            self.assertEqual(cluster.ctl("get", "a"), "b")

    def test_CloneDoesNotMove(self):
        with self.cluster() as cluster:
            cluster.create(3, "--shards=4")
            original, clone = cluster[3], cluster[4]
            original.stop()
            shutil.copytree(original.data, clone.data)
            original.start()
            cluster.settle(3)
            clone.flags = [*original.flags, f"--moved-from={original.host}"]
            self.assert_fails(clone.refuses(*clone.flags), 5, "is a copy")
            original.stop()
            self.assert_fails(clone.refuses(*clone.flags), 5, "is a copy")

            # With the first machine, the clone would be a quorum that the other two know nothing of.
            cluster[2].stop()
            clone.copy_marker.unlink()
            clone.start()
            self.assertNotEqual(cluster.run("put", "a", "b", "--timeout=20s").returncode, 0)
            self.assertFalse(clone.logged("node.ready"))
            original.start()
            self.assertEqual(clone.process.wait(90), 5)
            clone.process = None

    def test_CopiesMoveOnlyWithConsent(self):
        """All originals are off, so no peer can expose the copies."""
        with self.cluster() as cluster:
            cluster.create(3, "--shards=4")
            self.put_rows(cluster)
            use_addresses(cluster, [4, 5, 6])
            join = f"--join={cluster.join}"
            for number in (1, 2, 3):
                cluster[number].kill()
                shutil.copytree(cluster[number].data, cluster[number + 3].data)
            cluster[4].start(join, f"--listen={cluster[1].host}")  # running without contact proves nothing
            wait_for(lambda: cluster[4].logged("node.no_contact"), "the copy runs at the old address")
            cluster[4].kill()
            for number in (1, 2, 3):
                copy, consent = cluster[number + 3], f"--moved-from={cluster[number].address}"
                self.assert_fails(copy.refuses(join), 5, consent)
                self.assert_fails(copy.refuses(join, f"--moved-from={cluster[9].host}"), 5, consent)
                copy.start(join, consent)
            wait_for(lambda: all(cluster[number].logged("node.ready") for number in (4, 5, 6)), "all have moved")
            cluster.settle(3)
            self.assert_moves(cluster, {6: 7}, [4, 5, 7])
            self.assert_rows(cluster)

    def test_OldAddressIsNotDialed(self):
        with self.cluster() as cluster:
            cluster[1].start(f"--listen={cluster[9].host}")
            self.put_rows(cluster, cluster[9].address)
            cluster[1].stop()
            cluster[1].flags = []
            cluster.create(3)
            self.assert_rows(cluster)

            def is_quiet(port):
                with socket.create_server((cluster[9].host, port)) as listener, contextlib.suppress(TimeoutError):
                    listener.settimeout(4)
                    listener.accept()[0].close()
                    return False
                return True
            for port in (CONTROLLER_PORT, FIRST_REPLICA_PORT):
                wait_for(lambda port=port: is_quiet(port), f"nothing connects to the old port {port}", seconds=30)


if __name__ == "__main__":
    main()
