#!/usr/bin/env python3
"""deploy/kubernetes.yml in a real API server, with the tasks of docs/operations/containers.md.

    nodes_test.py BIN_DIR

The test simulates the kubelet: it runs each pod's command and readiness probe in a network namespace of its own, with a
directory for each volume claim. Nothing tests scheduling or the security context. See manifests_test.py for what it needs."""

import base64
import json
import os
import pathlib
import re
import secrets
import shutil
import signal
import subprocess

from manifests_test import NAMESPACE, SOURCE, Kubernetes, generate, main, until

MOUNT = "/var/lib/shardkv"
NETWORK = "10.77.0"
NODES_MAX = 4


def ip(*arguments):
    subprocess.run(["ip", *arguments], check=True)


def host_of(name):
    return f"{name}.shardkv-node.{NAMESPACE}.svc"


class Kubelet:
    def __init__(self, kubernetes, processes, bin_dir, work):
        self.kubernetes, self.processes, self.bin_dir, self.work = kubernetes, processes, bin_dir, work
        self.networks = {}  # by pod name; the other pods share the bridge's
        ip("link", "add", "pods", "up", "type", "bridge")
        ip("address", "add", f"{NETWORK}.1/24", "dev", "pods")
        for number in range(NODES_MAX):
            self.add_network(f"shardkv-node-{number}", f"veth{number}", f"{NETWORK}.{number + 10}")

    def add_network(self, name, link, address):
        self.processes.start(link, ["unshare", "--net", "sleep", "900"])
        pid = self.processes.running[link].pid
        until(10, "a namespace", lambda: os.readlink(f"/proc/{pid}/ns/net") != os.readlink("/proc/self/ns/net"))
        self.networks[name] = enter = ["nsenter", f"--net=/proc/{pid}/ns/net"]
        ip("link", "add", link, "up", "master", "pods", "type", "veth", "peer", "name", "eth0", "netns", str(pid))
        script = f"link set lo up\nlink set eth0 up\naddress add {address}/24 dev eth0\n"
        subprocess.run([*enter, "ip", "-batch", "-"], input=script, text=True, check=True)
        with open("/etc/hosts", "a", encoding="utf-8") as hosts:
            hosts.write(f"{address} {host_of(name)}\n")

    def get(self, kind, name):
        return json.loads(self.kubernetes.ctl("get", kind, name, "-n", NAMESPACE, "-o", "json").stdout)

    def pod(self, prefix):
        def find():
            return next((pod for pod in self.kubernetes.pods() if pod["metadata"]["name"].startswith(prefix)), None)
        return until(60, f"the pod {prefix}", find)

    def volume(self, pod):
        (mount,) = pod["spec"]["containers"][0]["volumeMounts"]
        assert mount["mountPath"] == MOUNT
        volume = next(volume for volume in pod["spec"]["volumes"] if volume["name"] == mount["name"])
        claim = self.get("pvc", volume["persistentVolumeClaim"]["claimName"])
        path = pathlib.Path(self.work, "volumes", claim["metadata"]["name"])
        path.mkdir(parents=True, exist_ok=True)
        return path

    def prepare(self, pod, command=None):
        """The command line and the environment: of the container, or of `command` in it."""
        (container,) = pod["spec"]["containers"]
        volume = str(self.volume(pod))
        environment = {}

        def expand(text):
            return re.sub(r"\$\((\w+)\)", lambda found: environment[found[1]], text).replace(MOUNT, volume)

        for source in container["envFrom"]:
            environment |= self.get("configmap", source["configMapRef"]["name"])["data"]
        for variable in container["env"]:
            if "value" in variable:
                value = expand(variable["value"])
            elif reference := variable["valueFrom"].get("secretKeyRef"):
                value = base64.b64decode(self.get("secret", reference["name"])["data"][reference["key"]]).decode()
            else:
                value = pod["metadata"][variable["valueFrom"]["fieldRef"]["fieldPath"].removeprefix("metadata.")]
            environment[variable["name"]] = value
        words = [expand(word) for word in command or container["command"] + container.get("args", [])]
        return self.networks.get(pod["metadata"]["name"], []) + words, environment | {"PATH": f"{self.bin_dir}:{os.environ['PATH']}"}

    def start(self, name):
        command, environment = self.prepare(self.pod(name))
        self.processes.start(name, [*command, "--cpu-priority=0"], environment)

    def run(self, name, *command):
        words, environment = self.prepare(self.pod(name), command)
        return subprocess.run(words, env=environment, capture_output=True, text=True, timeout=200, check=False)

    def is_ready(self, name):
        return self.run(name, *self.pod(name)["spec"]["containers"][0]["readinessProbe"]["exec"]["command"]).returncode == 0


def run(bin_dir, work, programs, processes):
    kubernetes = Kubernetes(programs, processes, work)
    kubelet = Kubelet(kubernetes, processes, bin_dir, work)
    objects = set(kubernetes.apply(SOURCE / "deploy/kubernetes.yml").splitlines())

    def kubectl(*arguments, check=True):
        return kubernetes.ctl("-n", NAMESPACE, *arguments, check=check)

    def store_token(token):
        pathlib.Path(work, "token").write_text(token.strip() + "\n", encoding="utf-8")
        kubectl("delete", "secret", "shardkv-join-token", check=False)
        kubectl("create", "secret", "generic", "shardkv-join-token", f"--from-file=token={work}/token")

    def succeed(name, *command):
        done = kubelet.run(name, *command)
        assert done.returncode == 0, f"{name} {command}: {done.stdout}{done.stderr}"
        return done.stdout.strip()

    def ctl(*arguments):
        return succeed("shardkv-admin", "shardctl", "--timeout=20s", *arguments)

    def settle(count):
        for number in range(count):
            until(90, f"node {number} is ready", lambda number=number: kubelet.is_ready(f"shardkv-node-{number}"))
        ctl("node", "wait", "--wait-timeout=2m")
        nodes = json.loads(ctl("node", "list", "--json"))["nodes"]
        assert [node["state"] == "up" and node["replicas"] > 0 for node in nodes] == [True] * count, nodes
        assert ctl("get", "greeting") == "hello"

    print("== init", flush=True)
    store_token(secrets.token_hex(16))
    for number in range(3):
        kubelet.start(f"shardkv-node-{number}")
    assert not kubelet.is_ready("shardkv-node-0")
    assert "is ready" in succeed("shardkv-init")
    ctl("put", "greeting", "hello")
    settle(3)

    print("== a pod is replaced after the token is revoked, and the job runs again", flush=True)
    ctl("node", "revoke-tokens")
    assert processes.end("shardkv-node-0") == 0
    kubelet.start("shardkv-node-0")
    settle(3)
    succeed("shardkv-init")

    print("== an emptied volume", flush=True)
    store_token(ctl("node", "token"))
    processes.end("shardkv-node-0", signal.SIGKILL)
    until(70, "the replicas exit with their node", lambda: subprocess.run(
        [*kubelet.networks["shardkv-node-0"], "ss", "-Hltn"], capture_output=True, check=True).stdout == b"")
    shutil.rmtree(kubelet.volume(kubelet.pod("shardkv-node-0")))
    kubelet.start("shardkv-node-0")
    settle(3)
    succeed("shardkv-init")

    print("== scale up and down", flush=True)
    kubernetes.apply(generate(work, "--nodes=4"))
    kubelet.start("shardkv-node-3")
    settle(4)
    assert len({kubelet.pod(f"shardkv-node-{n}")["metadata"]["labels"]["controller-revision-hash"] for n in range(4)}) == 1
    ctl("node", "remove", host_of("shardkv-node-3"), "--wait-timeout=2m")
    processes.end("shardkv-node-3")
    settle(3)

    print("== the manifest with explicit groups shares no object", flush=True)
    shared = objects & set(kubernetes.apply(generate(work, "--groups=1")).splitlines())
    assert not shared, shared
    kubernetes.ctl("create", "namespace", "other")
    options = generate(work, "--nodes=5", "--namespace=other", "--may-share", "--storage-class=fast", "--image=a/b:1")
    kubernetes.apply(options)
    for number in range(3):
        assert processes.end(f"shardkv-node-{number}") == 0

    print("== deleting the manifest keeps the volumes", flush=True)
    kubernetes.ctl("delete", "--ignore-not-found", "-f", str(SOURCE / "deploy/kubernetes.yml"))
    for kind, name in [("namespace", NAMESPACE), ("pvc", "admin-shardkv-admin-0"), ("pvc", "data-shardkv-node-0")]:
        metadata = kubelet.get(kind, name)["metadata"]
        assert "deletionTimestamp" not in metadata and "ownerReferences" not in metadata, metadata


if __name__ == "__main__":
    main(run)
