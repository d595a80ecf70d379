"""A Kubernetes control plane without kubelets, and clients of it. Every component uses only the given loopback address."""
import contextlib
import datetime
import http.client
import json
import math
import os
import re
import secrets
import ssl
import subprocess
import threading
import time
import urllib.parse
from pathlib import Path

from nodes import wait_for
from server_process import free_ports

PROGRAMS = os.environ.get("SHARDKV_KUBERNETES")  # the directory of kube-apiserver
PATIENCE_S = 300
NETWORK_ERRORS = (OSError, http.client.HTTPException)


class Component:
    def __init__(self, log, program, *flags):
        self.log = log
        self.command = [Path(PROGRAMS) / program, *flags]
        self.start()

    def start(self):
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(self.command, env={"TZ": "UTC"}, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def close(self):
        self.process.kill()
        self.process.wait()


class ApiServer(Component):
    def __init__(self, directory, host, *flags):
        directory.mkdir()
        self.directory, self.host, self.token = directory, host, secrets.token_hex(16)
        [self.port] = free_ports(1)
        key, certificate = directory / "server.key", directory / "server.pem"
        subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=api",
                        "-addext", f"subjectAltName=IP:{host}", "-keyout", key, "-out", certificate], check=True, capture_output=True)
        self.tls = ssl.create_default_context(cafile=certificate)
        (directory / "tokens").write_text(f"{self.token},test,1,system:masters\n")
        (directory / "config").write_text(json.dumps({
            "apiVersion": "v1", "kind": "Config", "current-context": "test",
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "clusters": [{"name": "test", "cluster": {"server": f"https://{host}:{self.port}", "certificate-authority": str(certificate)}}],
            "users": [{"name": "test", "user": {"token": self.token}}]}))
        super().__init__(
            directory.with_suffix(".log"), "kube-apiserver", f"--bind-address={host}", f"--advertise-address={host}",
            f"--secure-port={self.port}", f"--tls-cert-file={certificate}", f"--tls-private-key-file={key}",
            f"--token-auth-file={directory}/tokens", "--service-account-issuer=test", f"--service-account-key-file={certificate}",
            f"--service-account-signing-key-file={key}", "--endpoint-reconciler-type=none",
            "--disable-admission-plugins=TaintNodesByCondition,ServiceAccount", *flags)

    @contextlib.contextmanager
    def open(self, method, path, body=None):
        assert self.process.poll() is None, f"{self.directory.name} exited with {self.process.returncode}"
        headers = {"Authorization": f"Bearer {self.token}",
                   "Content-Type": "application/merge-patch+json" if method == "PATCH" else "application/json"}
        with contextlib.closing(http.client.HTTPSConnection(self.host, self.port, context=self.tls, timeout=90)) as connection:
            connection.request(method, path, body and json.dumps(body), headers)
            with connection.getresponse() as response:
                yield response

    def call(self, method, path, body=None):
        """Returns the HTTP status, or 0 after a network error, and the reply."""
        try:
            with self.open(method, path, body) as response:
                data = response.read()
                return response.status, json.loads(data) if data.startswith(b"{") else data
        except NETWORK_ERRORS as error:
            return 0, error

    def until_done(self, method, path, body=None, also=()):
        def attempt():
            status, reply = self.call(method, path, body)
            done = status // 100 == 2 or status in also
            assert done or status in (0, 429) or status >= 500, f"{method} {path}: {status} {reply}"
            return done and reply
        return wait_for(attempt, f"{method} {path}", PATIENCE_S)

    def list(self, path):
        """Returns the objects by name, and the list's version. It reads pages, and restarts after a compaction."""
        objects, token = {}, ""
        while True:
            page = self.until_done("GET", f"{path}?limit=70&continue={urllib.parse.quote(token)}", also=[410])
            if page.get("code") == 410:
                objects, token = {}, ""
                continue
            for item in page["items"]:
                assert objects.setdefault(item["metadata"]["name"], item) is item, f"listed twice: {item}"
            if not (token := page["metadata"].get("continue")):
                return objects, version_of(page)


def version_of(item):
    return int(item["metadata"]["resourceVersion"])


class Candidate(Component):
    """A controller manager or a scheduler. It exits when it cannot renew its leadership."""

    def __init__(self, server, program, *flags):
        self.past_terms = []
        self.log_offset = 0
        super().__init__(server.log.with_stem(f"{server.log.stem}-{program}"), program, f"--kubeconfig={server.directory}/config",
                         f"--bind-address={server.host}", "--secure-port=0", "--kube-api-qps=100", "--kube-api-burst=100", *flags)

    def logged_at(self, words):
        text = self.log.read_bytes()[self.log_offset:].decode(errors="replace")
        if not (found := re.search(rf"(?im)^\w(\d{{4}} [\d:.]+) .*{words}", text)):
            return math.inf
        year = time.gmtime().tm_year  # the log omits it
        return datetime.datetime.strptime(f"{year}{found[1]}Z", "%Y%m%d %H:%M:%S.%f%z").timestamp()

    def terms(self):
        """The intervals in which it acted as the leader, according to its own log."""
        began = self.logged_at("successfully acquired lease")
        return self.past_terms + ([(began, self.logged_at("failed to renew lease"))] if began < math.inf else [])

    def leads(self):
        return any(end == math.inf for _, end in self.terms())

    def restart(self):
        self.close()
        self.past_terms = [(began, min(end, time.time())) for began, end in self.terms()]
        self.log_offset = self.log.stat().st_size
        self.start()

    def revive(self):
        if self.process.poll() is not None:
            assert self.logged_at("failed to renew lease") < math.inf, f"{self.log.stem} exited with {self.process.returncode}"
            self.restart()


class Informer:
    """Lists, and then applies a watch's events. Like client-go's, it lists again when its version has expired."""

    def __init__(self, server, path, check_change=lambda old, new: None):
        self.server, self.path, self.check_change = server, path, check_change
        self.objects, self.version = server.list(path)
        self.events = self.relists = 0
        self.stopped = threading.Event()

    def run(self):
        while not self.stopped.wait(0.1):
            query = f"?watch=1&allowWatchBookmarks=true&timeoutSeconds=10&resourceVersion={self.version}"
            with contextlib.suppress(*NETWORK_ERRORS), self.server.open("GET", self.path + query) as response:
                for line in response if response.status == 200 else ():
                    event = json.loads(line)
                    self.apply(event["type"], event["object"])

    def apply(self, kind, item):
        if kind == "ERROR":
            if item["code"] == 410:
                self.objects, version = self.server.list(self.path)
                assert version >= self.version, f"{self.path} went back from version {self.version} to {version}"
                self.version = version
                self.relists += 1
            return
        if kind == "BOOKMARK":
            self.version = max(self.version, version_of(item))
            return
        assert version_of(item) > self.version, f"after version {self.version}: {kind} {item}"
        name = item["metadata"]["name"]
        assert (kind == "ADDED") == (name not in self.objects), f"an event is missing or repeated before {kind} {item}"
        if kind == "MODIFIED":
            self.check_change(self.objects[name], item)
        if kind == "DELETED":
            del self.objects[name]
        else:
            self.objects[name] = {field: value for field, value in item.items() if field not in ("kind", "apiVersion")}
        self.version = version_of(item)
        self.events += 1
