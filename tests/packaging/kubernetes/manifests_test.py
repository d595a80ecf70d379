#!/usr/bin/env python3
"""The manifest with explicit groups in a real API server, strictly validated. Its controllers make the pods; these are
then run as their specs say, here, without containers: the cluster has to come up, and keeps a row while a pod is replaced.

    manifests_test.py BIN_DIR

Runs in a network and with a hosts file of its own. Needs kube-apiserver, kube-controller-manager, kubectl and etcd: in
$SHARDKV_KUBERNETES_DIR or the PATH, or else from conda-forge, if micromamba is there. 77: none of that, or no such network.
Ends the processes that it started by their ids, and removes its folder."""

import base64
import json
import os
import pathlib
import shutil
import signal
import subprocess
import sys
import tempfile
import time

PROGRAMS = ["kube-apiserver", "kube-controller-manager", "kubectl", "etcd"]
SOURCE = pathlib.Path(__file__).resolve().parents[3]
API = "https://127.0.0.1:6443"
NAMESPACE = "shardkv"
PODS = 12  # 3 controllers and 3 groups of 3


def skip(why):
    print("SKIP:", why)
    sys.exit(77)


def find_programs(work):
    path = os.environ.get("SHARDKV_KUBERNETES_DIR", "") + os.pathsep + os.environ["PATH"]
    found = {name: shutil.which(name, path=path) for name in PROGRAMS}
    if None in found.values() and shutil.which("micromamba"):
        packages = ["kubernetes-server", "kubernetes-client", "etcd"]
        command = ["micromamba", "create", "-y", "-q", "-p", f"{work}/kubernetes", "-c", "conda-forge", "--override-channels"]
        made = subprocess.run(command + packages, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=400)
        if made.returncode != 0:
            skip("Kubernetes cannot be fetched: " + " ".join(made.stderr.split())[-300:])
        found = {name: f"{work}/kubernetes/bin/{name}" for name in PROGRAMS}
    if None in found.values():
        skip("there is no " + ", ".join(name for name, path in found.items() if path is None))
    return found


def until(seconds, what, condition):
    end = time.monotonic() + seconds
    while True:
        result = condition()
        if result:
            return result
        if time.monotonic() > end:
            raise AssertionError(f"not within {seconds} s: {what}")
        time.sleep(0.2)


class Processes:
    def __init__(self, work):
        self.work = work
        self.running = {}

    def start(self, name, command, environment=None):
        with open(f"{self.work}/{name}.log", "ab") as log:
            self.running[name] = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=environment, cwd=self.work
            )

    def end(self, name, number=signal.SIGTERM):
        process = self.running.pop(name)
        process.send_signal(number)
        try:
            return process.wait(30)
        except subprocess.TimeoutExpired:
            process.kill()
            return process.wait()


class Kubernetes:
    """An API server, its store, and the controllers that make pods."""

    def __init__(self, programs, processes, work):
        self.programs = programs
        self.work = work
        subprocess.run(["openssl", "genrsa", "-out", f"{work}/key", "2048"], check=True, capture_output=True)
        pathlib.Path(work, "tokens").write_text('secret,admin,1,"system:masters"\n', encoding="utf-8")
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": "test",
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "admin"}}],
            "clusters": [{"name": "test", "cluster": {"server": API, "insecure-skip-tls-verify": True}}],
            "users": [{"name": "admin", "user": {"token": "secret"}}],
        }
        pathlib.Path(work, "config").write_text(json.dumps(config), encoding="utf-8")
        processes.start(
            "etcd",
            [programs["etcd"], f"--data-dir={work}/etcd", "--unsafe-no-fsync"]
            + [f"--{kind}-urls=http://127.0.0.1:2379" for kind in ("listen-client", "advertise-client")]
            + ["--listen-peer-urls=http://127.0.0.1:2380"],
        )
        processes.start(
            "api",
            [programs["kube-apiserver"], "--etcd-servers=http://127.0.0.1:2379", "--bind-address=127.0.0.1"]
            + ["--advertise-address=127.0.0.1", f"--cert-dir={work}/certificates", f"--token-auth-file={work}/tokens"]
            + ["--service-account-issuer=https://kubernetes.default.svc", f"--service-account-key-file={work}/key"]
            + [f"--service-account-signing-key-file={work}/key", "--service-cluster-ip-range=10.0.0.0/24"]
            + ["--authorization-mode=AlwaysAllow", "--disable-admission-plugins=ServiceAccount"],
        )
        until(120, "the API server is ready", lambda: self.ctl("get", "--raw=/readyz", check=False).returncode == 0)
        self.ctl("create", "namespace", NAMESPACE)
        processes.start(
            "controllers",
            [programs["kube-controller-manager"], f"--kubeconfig={work}/config", "--leader-elect=false"]
            + ["--controllers=statefulset-controller,job-controller,disruption-controller,deployment-controller,replicaset-controller"],
        )

    def ctl(self, *arguments, check=True):
        result = subprocess.run(
            [self.programs["kubectl"], f"--kubeconfig={self.work}/config", "--cache-dir", f"{self.work}/cache", *arguments],
            stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=60,
        )
        if check and result.returncode != 0:
            raise AssertionError(f"kubectl {' '.join(arguments)}: {result.stderr}")
        return result

    def apply(self, path):
        return self.ctl("apply", "--server-side", "--validate=strict", "-f", str(path)).stdout

    def pods(self):
        return json.loads(self.ctl("get", "pods", "-n", NAMESPACE, "-o", "json").stdout)["items"]


class Pod:
    """As its spec says, but for the paths and addresses of this machine."""

    def __init__(self, kubernetes, spec, address, bin_dir, work):
        self.name = spec["metadata"]["name"]
        container = spec["spec"]["containers"][0]
        maps = [source["configMapRef"]["name"] for source in container["envFrom"]]
        self.environment = {}
        for name in maps:
            config = kubernetes.ctl("get", "configmap", name, "-n", NAMESPACE, "-o", "json").stdout
            self.environment.update(json.loads(config)["data"])
        (secret,) = (volume["secret"]["secretName"] for volume in spec["spec"]["volumes"] if "secret" in volume)
        (mount,) = (mount["mountPath"] for mount in container["volumeMounts"] if mount["name"] == "tls")
        pathlib.Path(work, secret).mkdir(exist_ok=True)
        for name, data in json.loads(kubernetes.ctl("get", "secret", secret, "-n", NAMESPACE, "-o", "json").stdout)["data"].items():
            pathlib.Path(work, secret, name).write_bytes(base64.b64decode(data))
        self.environment = {name: value.replace(mount, f"{work}/{secret}") for name, value in self.environment.items()}
        self.readiness_probe = container.get("readinessProbe", {}).get("exec", {}).get("command")
        for variable in container.get("env", []):
            label = variable["valueFrom"]["fieldRef"]["fieldPath"].removeprefix("metadata.labels['").removesuffix("']")
            self.environment[variable["name"]] = spec["metadata"]["labels"][label]
        command = container["command"] + container["args"]
        for name, value in self.environment.items():
            command = [word.replace(f"$({name})", value) for word in command]
        command = [word.replace("0.0.0.0", address) for word in command]
        data = f"--data={work}/{self.name}"
        self.command = [data if word.startswith("--data=") else word for word in command]
        program = {"shardkv-join-once": SOURCE / "deploy/join-once.sh"}.get(command[0], f"{bin_dir}/{command[0]}")
        self.command[0] = str(program)
        self.environment["PATH"] = f"{bin_dir}:{os.environ['PATH']}"
        if "hostname" in spec["spec"] and "subdomain" in spec["spec"]:
            self.host = f"{spec['spec']['hostname']}.{spec['spec']['subdomain']}.{NAMESPACE}.svc"


def generate(work, *options):
    path = pathlib.Path(work, "generated.yml")
    path.write_bytes(subprocess.run([SOURCE / "deploy/gen-kubernetes.py", *options], check=True, capture_output=True).stdout)
    return path


def run(bin_dir, work, programs, processes):
    kubernetes = Kubernetes(programs, processes, work)
    manifest = generate(work, "--groups=3")
    # The manifest's comment has the commands that create the certificates and their Secrets.
    comment = [line[4:] for line in manifest.read_text(encoding="utf-8").splitlines() if line.startswith("#   ")]
    script = "\n".join(comment[2:-1]).replace("deploy/", f"{SOURCE}/deploy/").replace("kubectl", programs["kubectl"])
    subprocess.run(["bash", "-ec", script], cwd=work, env=os.environ | {"KUBECONFIG": f"{work}/config", "HOME": work}, check=True)
    print(kubernetes.apply(manifest))
    specs = until(60, "all pods are made", lambda: len(kubernetes.pods()) == PODS + 1 and kubernetes.pods())

    selector = json.loads(kubernetes.ctl("get", "service", "shardkv", "-n", NAMESPACE, "-o", "json").stdout)["spec"]["selector"]
    selected = {spec["metadata"]["name"] for spec in specs if selector.items() <= spec["metadata"]["labels"].items()}
    assert selected == {f"shardkv-{group}-{replica}" for group in (1, 2, 3) for replica in (1, 2, 3)}, selected

    servers, joiner = {}, None
    for number, spec in enumerate(specs, 1):
        pod = Pod(kubernetes, spec, f"127.0.1.{number}", bin_dir, work)
        if spec["metadata"]["name"].startswith("shardkv-join"):
            joiner = pod
        else:
            servers[pod.name] = pod
            with open("/etc/hosts", "a", encoding="utf-8") as hosts:
                hosts.write(f"127.0.1.{number} {pod.host}\n")
    assert len(servers) == PODS
    for pod in servers.values():
        processes.start(pod.name, pod.command, pod.environment)
    join = subprocess.run(joiner.command, env=joiner.environment, capture_output=True, text=True, timeout=120)
    assert join.returncode == 0, join.stderr

    def ctl(*arguments, check=True):
        command = [f"{bin_dir}/shardctl", "--timeout=20s", *arguments]
        result = subprocess.run(command, env=joiner.environment, capture_output=True, text=True, timeout=60)
        assert not check or result.returncode == 0, f"shardctl {arguments}: {result.stderr}"
        return result

    until(60, "the cluster is sound", lambda: ctl("health", check=False).returncode == 0)
    ctl("put", "greeting", "hello")
    assert json.loads(ctl("auth", "status", "--json").stdout)["enabled"]
    for pod in servers.values():
        subprocess.run(pod.readiness_probe, env=pod.environment, check=True, timeout=60)
    again = subprocess.run(joiner.command, env=joiner.environment, capture_output=True, text=True, timeout=120)
    assert again.returncode == 0 and "joined before" in again.stdout, again.stdout + again.stderr

    assert processes.end("shardkv-2-3") == 0  # as when a node is drained
    pod = servers["shardkv-2-3"]
    processes.start(pod.name, pod.command, pod.environment)
    until(60, "the cluster is sound again", lambda: ctl("health", check=False).returncode == 0)
    assert ctl("get", "greeting").stdout.rstrip("\n") == "hello"


def main(test):
    bin_dir = pathlib.Path(sys.argv[1]).resolve()
    if sys.argv[2:] != ["inside"]:
        apart = ["unshare", "--net", "--mount"] + ([] if os.getuid() == 0 else ["--user", "--map-root-user"])
        if subprocess.run(apart + ["ip", "link", "set", "lo", "up"], capture_output=True, check=False).returncode != 0:
            skip("cannot create a network namespace")
        work = tempfile.mkdtemp()
        try:
            os.environ["SHARDKV_KUBERNETES_DIR"] = os.path.dirname(find_programs(work)["etcd"])
            result = subprocess.run(apart + [sys.executable, sys.argv[0], str(bin_dir), "inside"], check=False)
        finally:
            shutil.rmtree(work)
        sys.exit(result.returncode)
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    work = tempfile.mkdtemp()
    processes = Processes(work)
    passed = False
    try:
        pathlib.Path(work, "hosts").write_text("127.0.0.1 localhost\n", encoding="utf-8")
        subprocess.run(["mount", "--bind", f"{work}/hosts", "/etc/hosts"], check=True)
        test(bin_dir, work, find_programs(work), processes)
        passed = True
    finally:
        for name in list(processes.running):
            processes.end(name, signal.SIGKILL)
        subprocess.run(["umount", "/etc/hosts"], check=False)
        if passed:
            shutil.rmtree(work)
        else:
            print("logs and data are kept in", work)


if __name__ == "__main__":
    main(run)
