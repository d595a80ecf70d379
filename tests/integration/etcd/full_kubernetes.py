"""A replicated Kubernetes control plane on secure nodes, under faults.

SHARDKV_KUBERNETES names the directory of its programs. SHARDKV_KUBERNETES_OBJECTS is the number of ConfigMaps and Pods (2000).
"""
import collections
import contextlib
import itertools
import os
import random
import sys
import threading
import time
import unittest
from concurrent.futures import ThreadPoolExecutor

from checks import run_tests
from control_plane import (
    PATIENCE_S,
    PROGRAMS,
    ApiServer,
    Candidate,
    Informer,
    version_of,
)
from node_keyspace import NodeKeyspace
from nodes import wait_for

OBJECTS = max(40, int(os.environ.get("SHARDKV_KUBERNETES_OBJECTS", "2000")))
REPLICAS = 10
WRITERS = 4
MAPS, PODS = (f"/api/v1/namespaces/test/{kind}" for kind in ("configmaps", "pods"))
DEPLOYMENTS = "/apis/apps/v1/namespaces/test/deployments"


def config_map(name):
    return {"metadata": {"name": name}, "data": {"tokens": "", "padding": "x" * 500}}


def tokens_of(item):
    return item["data"]["tokens"].split()


def deployment(name):
    template = {"metadata": {"labels": {"app": name}}, "spec": {"containers": [{"name": "none", "image": "none"}]}}
    return {"metadata": {"name": name}, "spec": {"replicas": REPLICAS, "selector": {"matchLabels": {"app": name}}, "template": template}}


@unittest.skipUnless(PROGRAMS, "SHARDKV_KUBERNETES is not set; tests/run.sh --full installs Kubernetes with micromamba")
class Kubernetes(unittest.TestCase):
    def test_reconciles_under_faults_and_survives_a_restore(self):
        self.began = time.monotonic()
        self.stop = threading.Event()
        self.maps, self.deployments = [], []
        self.acknowledged, self.unknown = [], []  # appends, as (name, token)
        self.steps = [0] * WRITERS
        with NodeKeyspace() as self.store, contextlib.ExitStack() as self.stack:
            self.start_control_plane()
            pool = self.stack.enter_context(ThreadPoolExecutor(WRITERS + len(self.informers)))
            for event in (self.stop, *(informer.stopped for informer in self.informers)):
                self.stack.callback(event.set)
            writers = [pool.submit(self.write, number) for number in range(WRITERS)]
            self.tasks = writers + [pool.submit(informer.run) for informer in self.informers]
            self.inject_faults()
            self.stop.set()
            for writer in writers:
                writer.result()
            self.check_appends()
            self.check_convergence()
            self.check_leaders()
            self.check_restore()
            self.check_leaders()

    def note(self, text):
        print(f"{time.monotonic() - self.began:6.1f} {text}", flush=True)

    def own(self, component):
        return self.stack.enter_context(contextlib.closing(component))

    def wait(self, condition, what):
        def attempt():
            for task in self.tasks:
                if task.done():
                    task.result()
            for candidate in itertools.chain(*self.elections):
                candidate.revive()
            return condition() or time.sleep(0.5)
        return wait_for(attempt, what, PATIENCE_S)

    def start_control_plane(self):
        """The second API server has no cache, so each of its lists and watches reaches its gateway."""
        store = self.store
        self.servers = [
            self.own(ApiServer(store.work / f"api{number}", store.client_host, f"--etcd-servers={store.urls[number]}",
                               *(f"--etcd-{kind}file={path}" for kind, path in zip(("ca", "cert", "key"), store.client_tls)),
                               f"--watch-cache={number == 0}", "--etcd-compaction-interval=30s", "--event-ttl=20s",
                               "--lease-reuse-duration-seconds=5"))
            for number in range(2)]
        for server in self.servers:
            server.until_done("GET", "/readyz")
        self.create("/api/v1/namespaces", {"metadata": {"name": "test"}})
        for number in range(3):  # without addresses, so no component can try to reach a kubelet
            self.create("/api/v1/nodes", {"metadata": {"name": f"node{number}"}, "status": {"capacity": {"pods": str(OBJECTS)}}})
        manager = ["kube-controller-manager", "--controllers=deployment,replicaset,garbagecollector"]
        self.elections = [[self.own(Candidate(server, *command)) for server in self.servers] for command in (manager, ["kube-scheduler"])]
        self.informers = [informer for server in self.servers
                          for informer in (Informer(server, MAPS, self.check_change), Informer(server, PODS))]
        self.note("the control plane runs")

    def create(self, path, item, server=0):
        return self.servers[server].until_done("POST", path, item, also=[409])

    def check_change(self, old, new):
        self.assertEqual(tokens_of(new)[:-1], tokens_of(old), "a watch skipped an update")

    def write(self, number):
        rng = random.Random(number)
        while not self.stop.wait(0.05):
            server, choice = self.servers[number % 2], rng.random()
            if choice < 0.05:
                self.create(MAPS, config_map(f"brief{number}"), number % 2)
                server.until_done("DELETE", f"{MAPS}/brief{number}", also=[404])
            elif choice < 0.1 and self.deployments:
                server.until_done("PATCH", f"{DEPLOYMENTS}/{rng.choice(self.deployments)}",
                                  {"spec": {"replicas": REPLICAS + rng.randrange(3)}})
            elif self.maps:
                self.append(server, rng.choice(self.maps[:3] if choice < 0.5 else self.maps), f"{number}.{self.steps[number]}")
            self.steps[number] += 1

    def append(self, server, name, token):
        required = {token for written, token in self.acknowledged[-100:] if written == name}
        item = server.until_done("GET", f"{MAPS}/{name}")
        self.assertLessEqual(required, set(tokens_of(item)), "a stale read")
        item["data"]["tokens"] += f" {token}"
        status, _ = server.call("PUT", f"{MAPS}/{name}", item)
        if status != 409:
            (self.acknowledged if status == 200 else self.unknown).append((name, token))

    def grow_to(self, objects):
        while len(self.deployments) * REPLICAS < objects / 2:
            self.create(DEPLOYMENTS, deployment(name := f"app{len(self.deployments)}"))
            self.deployments.append(name)
        while len(self.maps) < objects / 2:
            self.create(MAPS, config_map(name := f"map{len(self.maps)}"), len(self.maps) % 2)
            self.maps.append(name)

    def await_leaders(self):
        self.wait(lambda: all(any(candidate.leads() for candidate in pair) for pair in self.elections), "leaders are elected")

    def kill_kubernetes_leaders(self):
        self.await_leaders()
        for candidate in itertools.chain(*self.elections):
            if candidate.leads():
                candidate.restart()

    def inject_faults(self):
        store = self.store
        faults = [(store.kill_leader,), (store.kill_gateway, 0), (store.migrate,), (self.kill_kubernetes_leaders,),
                  (store.kill_gateway, 1), (store.kill_leader_machine,), (store.migrate,)]
        for number, (fault, *arguments) in enumerate(faults, 1):
            self.grow_to(OBJECTS * number // len(faults))
            self.note(f"{fault.__name__} after {len(self.acknowledged)} updates")
            fault(*arguments)
            goals = [steps + 10 for steps in self.steps]
            self.wait(lambda goals=goals: all(steps >= goal for steps, goal in zip(self.steps, goals)), "every writer continues")

    def check_appends(self):
        maps, _ = self.servers[1].list(MAPS)
        self.assertLessEqual(set(self.maps), set(maps))
        stored = [(name, token) for name, item in maps.items() for token in tokens_of(item)]
        self.assertCountEqual([append for append in stored if append not in self.unknown], self.acknowledged)
        self.assertGreater(len(self.acknowledged), len(self.unknown))
        self.note(f"{len(self.acknowledged)} updates are stored once; {len(self.unknown)} had an unknown outcome")

    def is_reconciled(self):
        wanted = {name: item["spec"]["replicas"] for name, item in self.servers[0].list(DEPLOYMENTS)[0].items()}
        # Without a kubelet, a scheduled Pod is only marked as deleted.
        pods = [pod for pod in list(self.informers[1].objects.values()) if "deletionTimestamp" not in pod["metadata"]]
        return (all("nodeName" in pod["spec"] for pod in pods)
                and collections.Counter(pod["metadata"]["labels"]["app"] for pod in pods) == wanted)

    def check_convergence(self):
        self.wait(self.is_reconciled, "each Deployment has its Pods, and they are scheduled")
        for informer in self.informers:
            name = f"the informer of {informer.path} at {informer.server.log.stem}"
            self.wait(lambda informer=informer: all(informer.objects == server.list(informer.path)[0] for server in self.servers),
                      f"{name} has the listed state")
            self.assertGreater(informer.events, 0)
            self.note(f"{name}: {len(informer.objects)} objects, {informer.events} events, {informer.relists} relists")

    def check_restore(self):
        """The API servers keep running. Their caches and the informers must drop what the restore undoes."""
        def contents(server):
            return {name: item["data"] for name, item in server.list(MAPS)[0].items()}

        saved = contents(self.servers[1])
        self.store.back_up()
        self.append(self.servers[0], "map0", "undone")
        self.servers[1].until_done("DELETE", f"{MAPS}/map1", also=[404])
        self.create(MAPS, config_map("undone"))
        self.wait(lambda: all("undone" in informer.objects for informer in self.informers[::2]), "the informers see the changes")
        _, newest = self.servers[1].list(MAPS)
        self.note("restore")
        self.store.roll_back()
        for server in self.servers:
            self.assertEqual(contents(server), saved)
        self.create(DEPLOYMENTS, deployment("later"))
        self.assertGreater(version_of(self.servers[1].until_done("GET", f"{DEPLOYMENTS}/later")), newest)
        self.check_convergence()

    def check_leaders(self):
        self.await_leaders()
        for first, second in self.elections:
            terms = sorted(first.terms() + second.terms())
            self.assertGreater(len(terms), 1)
            for (_, end), (start, _) in itertools.pairwise(terms):
                self.assertLess(end, start, f"two leaders at once: {first.log.stem} {first.terms()}, {second.log.stem} {second.terms()}")


if __name__ == "__main__":
    run_tests(sys.argv[1:])
