"""A one-node cluster and a mock of S3 and STS with injectable faults, all on loopback."""
import contextlib
import datetime
import functools
import json
import os
import re
import subprocess
import sys
import tempfile
import threading
import time
import unittest
import urllib.parse
from http.server import ThreadingHTTPServer
from pathlib import Path

import s3_server
from s3_server import Refusal

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "support/python"))
import waiting
from cluster import Cluster

HANG_S = 90
ROLE = "arn:aws:iam::123456789012:role/backup"
wait_until = functools.partial(waiting.wait_until, seconds=HANG_S, pause=0.05)


def iso(unix_s):
    return datetime.datetime.fromtimestamp(unix_s, datetime.timezone.utc).isoformat(timespec="milliseconds")


def issue_key():
    """Returns the ID, secret and token of a new session key."""
    name = f"session{len(s3_server.KEYS)}"
    s3_server.KEYS[name] = (f"secret/{name}", f"token+{name}=")
    return name, *s3_server.KEYS[name]


class Handler(s3_server.Handler):
    """Calls test.fault(request, serve) for each request, where serve() returns the regular response."""

    def run(self, body):
        test = self.server.test
        sts = self.command == "POST" and self.path == "/"
        request = "STS" if sts else f"{self.command} {self.headers['Host']}{self.path}"
        serve = self.assume_role if sts else super().run
        test.requests.append(request)
        return test.fault(request, lambda: serve(body))

    def assume_role(self, body):
        test = self.server.test
        form = dict(urllib.parse.parse_qsl(body.decode()))
        if (self.headers["Content-Type"] != "application/x-www-form-urlencoded"
                or (form["Action"], form["Version"], form["RoleArn"]) != ("AssumeRoleWithWebIdentity", "2011-06-15", ROLE)
                or not re.fullmatch(r"[\w+=,.@-]{2,64}", form["RoleSessionName"])):
            raise Refusal(400, "ValidationError")
        if form["WebIdentityToken"] != test.identity_token:
            raise Refusal(400, "InvalidIdentityToken")
        key_id, secret, token = issue_key()
        return 200, f"""<AssumeRoleWithWebIdentityResponse xmlns="https://sts.amazonaws.com/doc/2011-06-15/">
            <AssumeRoleWithWebIdentityResult><Credentials>
              <SessionToken>{token}</SessionToken><SecretAccessKey>{secret}</SecretAccessKey>
              <Expiration>{iso(time.time() + test.session_s)}</Expiration><AccessKeyId>{key_id}</AccessKeyId>
            </Credentials></AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>""".encode(), ()

    def log_message(self, *_):
        pass


class StorageTest(unittest.TestCase):
    bin = Path()

    @classmethod
    def setUpClass(cls):
        cluster = cls.enterClassContext(Cluster(cls.bin, [1], shards=2, name="test"))
        cls.root, cls.controller = Path(cluster.work), cluster.controllers
        cluster.must("put", "key", "value", seconds=HANG_S)
        cls.server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        threading.Thread(target=cls.server.serve_forever, daemon=True).start()

    def setUp(self):
        self.work = Path(tempfile.mkdtemp(dir=self.root))
        self.objects = s3_server.FOLDER = self.work / "objects"
        self.objects.mkdir()
        self.server.test = self
        self.heal()
        endpoint = f"http://127.0.0.1:{self.server.server_port}"
        self.env = {name: value for name, value in os.environ.items() if not name.startswith(("AWS_", "SHARDKV_"))}
        self.env.update(SHARDKV_CONTROLLERS=self.controller, no_proxy="*", HOME=str(self.work),
                        AWS_ENDPOINT_URL_S3=endpoint, AWS_ENDPOINT_URL_STS=endpoint,
                        AWS_ACCESS_KEY_ID="test-key", AWS_SECRET_ACCESS_KEY="test-secret")
        (self.work / ".aws").mkdir()

    def heal(self):
        self.requests = []
        self.fault = lambda _, serve: serve()

    def on_request(self, pattern, action, times=1):
        """Replaces the responses to the next matching requests with action(serve)."""
        def fault(request, serve):
            if self.faults_left > 0 and re.search(pattern, request):
                self.faults_left -= 1
                return action(serve)
            return serve()
        self.requests, self.fault, self.faults_left = [], fault, times

    def refuse(self, pattern, status, code, times=1):
        def action(_):
            raise Refusal(status, code)
        self.on_request(pattern, action, times)

    def count(self, pattern):
        return sum(bool(re.search(pattern, request)) for request in self.requests)

    def run_ctl(self, *arguments):
        return subprocess.run([self.bin / "shardctl", *arguments], env=self.env, cwd=self.work, capture_output=True,
                              text=True, timeout=HANG_S, umask=0, check=False)

    def ctl(self, *arguments):
        result = self.run_ctl(*arguments, "--json")
        self.assertEqual(result.returncode, 0, result)
        return json.loads(result.stdout)

    def fails(self, message, *arguments, codes=(1, 2)):
        result = self.run_ctl(*arguments)
        self.assertIn(result.returncode, codes, result)
        self.assertRegex(result.stderr, message)
        return result.stderr

    @contextlib.contextmanager
    def following(self, place):
        """Runs a follower. Each run writes at least one journal file."""
        log = self.work / "follow.log"
        with log.open("w") as output, subprocess.Popen([self.bin / "shardctl", "backup", place, "--follow"], env=self.env,
                                                       cwd=self.work, stdout=output, stderr=output, umask=0) as follower:
            def handles_sigterm():
                self.assertIsNone(follower.poll(), log.read_text())
                status = Path(f"/proc/{follower.pid}/status").read_text()
                return log.stat().st_size > 0 and int(re.search(r"SigCgt:\s*(\w+)", status)[1], 16) & 1 << 14
            try:
                wait_until(handles_sigterm)
                wait_until(lambda: any(backup["complete"] for backup in self.ctl("backup", "ls", place)["backups"]))
                yield follower
                if follower.poll() != -9:
                    follower.terminate()
                    self.assertEqual(follower.wait(HANG_S), 0, log.read_text())
            finally:
                follower.kill()

    def put(self, value):
        """Returns a Unix time at which the key had the value."""
        self.ctl("put", "key", value)
        at = time.time() + 0.005
        wait_until(lambda: time.time() > at + 0.005)
        return at

    def assert_restores(self, place, at, value):
        self.put("overwritten")
        self.ctl("restore", place, f"--until={iso(at)}", "--overwrite")
        self.assertEqual(self.run_ctl("get", "key").stdout.strip(), value)

    @staticmethod
    def files(directory):
        return {path: path.read_bytes() for path in sorted(directory.rglob("*")) if path.is_file()}
