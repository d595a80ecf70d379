"""Firewalls that block only a part of a machine's traffic. Each machine has its own network namespace."""
import os
import shlex
import subprocess
import sys

from fixture import NodesTest, main
from node_layout import REPLICA_PORTS

# isort: split
from nodes import wait_for

UNSHARE = ["unshare", "--map-root-user", "--net", "--mount"]


def run(*commands):
    for command in commands:
        subprocess.run(shlex.split(command), check=True)


def inside(machine):
    return f"nsenter --net=/run/netns/{machine.host}"


def drop(machine, match, verdict="drop"):
    run(f"{inside(machine)} nft 'add table inet wall; add chain inet wall in {{ type filter hook input priority 0; }};"
        f"add rule inet wall in {match} {verdict}'")


def leaders(cluster):
    """The machines that lead a group, the controller leader's first."""
    return [cluster.at(replica["node"]) for group in cluster.report()["groups"] for replica in group["replicas"]
            if replica["role"] == "leader"]


class Firewalls(NodesTest):
    def create(self, cluster):
        """Returns the controller leader's machine, and another that leads a group."""
        self.assertIn("FIREWALLS_TEST_INSIDE", os.environ, "run this file as a program")
        run("mount -n -t tmpfs none /run", "ip link add hub up type bridge", "ip address add 192.0.2.254/24 dev hub")
        self.addCleanup(run, "ip link delete hub")
        cluster.join = "192.0.2.1,192.0.2.2,192.0.2.3"
        for number in (1, 2, 3):
            machine = cluster[number]
            machine.host = f"192.0.2.{number}"
            enter = inside(machine)
            run(f"ip netns add {machine.host}", f"ip link add up master hub type veth peer name eth0 netns {machine.host}",
                f"{enter} ip link set lo up", f"{enter} ip link set eth0 up", f"{enter} ip address add {machine.host}/24 dev eth0")
            machine.command = lambda *flags, enter=enter, command=machine.command: [*enter.split(), *command(*flags)]
        cluster.create(3, "--shards=12")
        first, *others = leaders(cluster)
        return first, next(machine for machine in others if machine is not first)

    def test_BlockedReplicaPortsOfControllerLeader(self):
        with self.cluster() as cluster:
            victim, _ = self.create(cluster)
            drop(victim, f"tcp dport {REPLICA_PORTS}")
            wait_for(lambda: cluster.run("count", "row").returncode == 0, "all shards are served")
            wait_for(lambda: "firewall" in cluster.run("status").stdout.split("\n")[0], "status names the cause")

    def test_RejectedReplicaPorts(self):
        with self.cluster() as cluster:
            victim, _ = self.create(cluster)
            drop(victim, f"tcp dport {REPLICA_PORTS}", "reject")
            wait_for(lambda: cluster.run("count", "row").returncode == 0, "all shards are served")

    def test_BlockedNewConnectionsToReplicas(self):
        with self.cluster() as cluster:
            _, victim = self.create(cluster)
            drop(victim, f"iifname eth0 tcp dport {REPLICA_PORTS} tcp flags syn")
            wait_for(lambda: cluster.node(victim)["fitness"] == "unfit", "the node is unfit")
            wait_for(lambda: cluster.run("count", "row").returncode == 0, "all shards are served")
            run(f"{inside(victim)} nft flush ruleset")
            wait_for(lambda: cluster.report()["health"] == "healthy", "the node recovers")

    def test_CutLinkToControllerLeader(self):
        with self.cluster() as cluster:
            controller, victim = self.create(cluster)
            count = len(leaders(cluster))
            drop(victim, f"ip saddr {controller.host}")
            drop(controller, f"ip saddr {victim.host}")
            wait_for(lambda: sum(machine is not victim for machine in leaders(cluster)) == count, "the others lead all groups")


if __name__ == "__main__":
    if "FIREWALLS_TEST_INSIDE" not in os.environ:
        if subprocess.run([*UNSHARE, "nft", "add table inet wall"], check=False).returncode != 0:
            print("SKIP: this test needs user namespaces and nftables")
            sys.exit(77)
        os.execvpe("unshare", [*UNSHARE, sys.executable, "-B", *sys.argv], os.environ | {"FIREWALLS_TEST_INSIDE": "1"})
    main()
