"""Jobs with TLS and authorization: docs/operations/security.md."""
from __future__ import annotations

import ctypes
import errno
import gzip
import json
import os
import shutil
import socket
import struct
import subprocess
import tempfile
import unittest.mock
from pathlib import Path
from typing import Any

import grpc
from jobs import BIN, Jobs, main, wait_until

CERTIFICATES = {"server": "IP:127.0.0.1", "worker": "IP:127.0.0.1", "root": "", "alice": "", "bob": "", "laptop": "DNS:alice"}


def disable_landlock() -> None:
    """Makes landlock_create_ruleset fail as on a kernel without it."""
    load_number, jump_if_equal, return_value, create_ruleset = 0x20, 0x15, 0x06, 444
    fail, allow, set_no_new_privs, set_seccomp, filter_mode = 0x50000, 0x7FFF0000, 38, 22, 2
    steps = [(load_number, 0, 0, 0), (jump_if_equal, 0, 1, create_ruleset), (return_value, 0, 0, fail | errno.ENOSYS),
             (return_value, 0, 0, allow)]
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
    prctl = ctypes.CDLL(None).prctl
    assert prctl(set_no_new_privs, 1, 0, 0, 0) == 0
    assert prctl(set_seccomp, filter_mode, struct.pack("HP", len(steps), ctypes.addressof(code))) == 0


class Security(Jobs):
    shards = 2

    def setUp(self) -> None:
        self.certs = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.certificate("ca")
        for name, alternative in CERTIFICATES.items():
            self.certificate(name, "-CA", "ca.pem", "-CAkey", "ca.key", "-addext", "basicConstraints=CA:FALSE",
                             *(["-addext", f"subjectAltName={alternative}"] if alternative else []))
        self.enterContext(unittest.mock.patch.dict(os.environ, self.identity("server")))
        super().setUp()
        self.cluster.environment |= self.identity("root")
        self.admin("put secret/a hunter", "user add root --role=admin", "role add all", "role grant-permission all readwrite",
                   "user add worker --role=all")
        for user in ("alice", "bob"):
            self.admin(f"role add {user}", f"role grant-permission {user} readwrite {{mapreduce",
                       f"role grant-permission {user} readwrite {user}/", f"role grant-permission {user} read shared/",
                       f"user add {user} --role={user}")
        self.tokens = {user: self.ctl("root", "user", "token", user).strip() for user in ("alice", "worker")}
        self.admin("put shared/a word", "auth enable")
        self.number = 0

    def certificate(self, name: str, *more: str) -> None:
        subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes",
                        "-subj", f"/CN={name}", "-keyout", f"{name}.key", "-out", f"{name}.pem", *more],
                       cwd=self.certs, check=True, capture_output=True)

    def identity(self, name: str) -> dict[str, str]:
        files = {"CA": "ca.pem", "CERT": f"{name}.pem", "KEY": f"{name}.key"}
        return {f"SHARDKV_TLS_{kind}": str(self.certs / file) for kind, file in files.items()}

    def attempt(self, user: str, *arguments: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run([f"{BIN}/shardctl", *arguments], env=self.environment | self.identity(user), cwd=self.dir,
                              capture_output=True, text=True, timeout=100, check=False)

    def ctl(self, user: str, *arguments: str, code: int = 0) -> str:
        result = self.attempt(user, *arguments)
        self.assertEqual(result.returncode, code, f"{arguments}: {result.stdout}{result.stderr}")
        return result.stderr if code else result.stdout

    def admin(self, *commands: str) -> None:
        for command in commands:
            self.ctl("root", *command.split())

    def start_worker(self, *flags: str, variables: dict[str, str] | None = None, **options: Any) -> subprocess.Popen[str]:
        paths = [] if "--no-sandbox" in flags else [f"--writable={self.cluster.work}", f"--readable={self.certs}"]
        with open(self.path("worker.log"), "ab") as log:
            self.started.append(subprocess.Popen(
                ["setpriv", "--pdeathsig=KILL", f"{BIN}/shardkv-worker", *paths, *flags],
                env=self.environment | self.identity("worker") | (variables or {}), stdout=log, stderr=log, text=True, **options))
        return self.started[-1]

    def script(self, body: str) -> str:
        path = Path(self.dir, "program.sh")
        path.write_text(f"#!/bin/sh\n{body}\nexec cat\n")
        path.chmod(0o755)
        return str(path)

    def submit(self, user: str, program: str, *more: str, source: str = "key:shared/", output: str = "") -> str:
        self.number += 1
        return self.ctl(user, "job", "run", program, f"--input={source}", f"--output={output or f'key:{user}/{self.number}/'}",
                        "--parts=1", "--attempts=1", "--no-wait", *more).strip()

    def outcome(self, job: str) -> str:
        wait_until(lambda: self.attempt("root", "get", f"{{mapreduce}}ended/{job}").returncode == 0, f"{job} has ended")
        ended = self.record(f"ended/{job}")
        return ended["error"] or ended["outcome"]

    def record(self, name: str) -> Any:
        return json.loads(self.ctl("root", "get", "{mapreduce}" + name))

    def rewrite(self, name: str, **fields: object) -> None:
        self.ctl("alice", "put", "{mapreduce}" + name, json.dumps(self.record(name) | fields))

    def rows(self, prefix: str) -> dict[str, str]:
        rows = map(json.loads, self.ctl("root", "export", f"--prefix={prefix}").splitlines())
        return {row["key"].removeprefix(prefix): row["value"] for row in rows}

    def submit_rewritten_jobs(self) -> dict[str, str]:
        """Returns the error that each must fail with."""
        errors = {}
        for fields, error in (({"output_prefix": "secret/"}, "no permission to write"), ({"user": "root"}, "does not own"),
                              ({"user": None}, "invalid"), ({"id": "0"}, "invalid"), ({"work": str(self.certs)}, "invalid"),
                              ({"user": "alice alice/", "output_prefix": "secret/"}, "does not own"),
                              ({"output_prefix": "{mapreduce}done/"}, "reserved prefix")):
            job = self.submit("alice", "wc")
            self.rewrite(f"job/{job}", **fields)
            errors[job] = error
        job = self.submit("alice", "wc")
        task = f"todo/{job}/map/00000000"
        self.rewrite(task, input=self.record(task)["input"] | {"prefix": "secret/", "shards": [0, 1]})
        return errors | {job: "no permission to read"}

    def test_Permissions(self) -> None:
        for source, output in (("secret/", "alice/x/"), ("", "alice/x/"), ("shared/", "shared/x/")):
            self.assertIn("no permission", self.ctl("alice", "job", "run", "wc", "--no-wait", f"--input=key:{source}",
                                               f"--output=key:{output}", code=1))
        self.assertEqual(self.rows("{mapreduce"), {})
        (self.certs / "token").write_text(self.tokens["alice"])
        own = [self.submit("alice", "wc", f"--work={self.dir}", "--split-size=1", output="key:alice/out/name/"),
               self.submit("laptop", "wc", output="key:alice/out/alternative/"),
               self.submit("bob", "wc", f"--token-file={self.certs}/token", output="key:alice/out/token/"),
               self.submit("alice", self.script(""), output=self.path("out"))]
        job = own[0]
        self.assertNotIn("work", self.record(f"job/{job}"))
        Path(self.record(f"job/{own[3]}")["work"], "program").write_text("#!/bin/sh\nexit 1\n")
        for command in (f"job logs {job}", f"job cancel {job}", f"job status {job}", f"job forget {job}",
                        f"get {{mapreduce:{job}:program}}/00000000", f"put {{mapreduce:{job}:program}}/00000000 x",
                        f"put {{mapreduce}}job/{job} x", f"put {{mapreduce}}job/{job[:21]} x", "ls {mapreduce",
                        "export --prefix={mapreduce:", "watch --prefix {mapreduce"):
            self.assertRegex(self.ctl("bob", *command.split(), code=1), "permission|own jobs")
        self.assertEqual(self.ctl("bob", "job", "status"), "")
        self.assertEqual([entry["id"] for entry in json.loads(self.ctl("alice", "job", "status", "--json"))], own)
        self.ctl("bob", "job", "cancel", self.submit("bob", "wc"))
        errors = self.submit_rewritten_jobs()
        self.start_worker()
        self.assertEqual([self.outcome(job) for job in own], ["done"] * 4)
        for job, error in errors.items():
            self.assertIn(error, self.outcome(job))
        self.assertEqual(self.rows("alice/"), {f"out/{way}/word": "1" for way in ("name", "alternative", "token")})
        self.assertEqual(self.rows("secret/"), {"a": "hunter"})
        self.assertEqual(self.output(), {"shared/a": "word"})
        for job in (own[3], *(job for job in errors if "work" in self.record(f"job/{job}"))):
            wait_until(lambda job=job: not self.rows(f"{{mapreduce}}clean/{job}"), "the job's files are deleted")
            self.assertEqual(self.rows(f"{{mapreduce:{job}"), {})
        self.assertTrue((self.certs / "worker.key").exists())

    def test_OtherUsersJobs(self) -> None:
        """Also with the operator's CA, the next user of a name has neither the jobs nor the certificate of the first."""
        self.admin("role grant-permission alice readwrite common/", "role grant-permission bob readwrite common/")
        for user in ("alice", "bob"):
            wait_until(lambda user=user: self.attempt(user, "ls", "common/").returncode == 0, "the permission applies")
        first = self.submit("alice", "wc", output="key:common/")
        second = self.submit("bob", "wc", output="key:common/sub/")
        for command in (f"get {{mapreduce}}job/{first}", "export --prefix={mapreduce}job/", "watch --prefix {mapreduce}job/"):
            self.assertRegex(self.ctl("bob", *command.split(), code=1), "permission|own jobs")
        self.assertIn("same output", self.ctl("bob", "job", "run", "wc", "--input=key:shared/", "--output=key:common/sub/", code=1))
        orphan = self.submit("bob", "wc")
        self.start_worker()
        self.assertEqual([self.outcome(first), self.outcome(orphan)], ["done", "done"])
        self.assertIn("same output", self.outcome(second))
        self.assertEqual(self.rows("common/"), {"word": "1"})

        self.admin("user delete bob")
        name = json.loads(self.ctl("root", "user", "add", "bob", "--role=bob", "--json"))["user"]
        self.certificate(name, "-CA", "ca.pem", "-CAkey", "ca.key", "-addext", "basicConstraints=CA:FALSE")
        wait_until(lambda: self.attempt(name, "get", "shared/a").returncode == 0, "the new user has access")
        self.assertIn("no user 'bob'", self.ctl("bob", "get", "shared/a", code=1))
        self.assertEqual(self.ctl(name, "job", "status"), "")
        self.assertRegex(self.ctl(name, "job", "logs", orphan, code=1), "permission|own jobs")
        self.assertEqual(self.outcome(self.submit(name, "wc", output="key:bob/new/")), "done")

    def test_PermissionsInOrderedPrefixes(self) -> None:
        self.admin("ordered add {mapreduce --yes", "ordered add a --yes", "ordered split {mapreduce}m", "ordered split alice/in/b",
                   "put alice/in/a word", "put alice/in/c word", "put another word")
        self.start_worker()
        job = self.submit("alice", "wc", "--split-size=1", source="key:alice/in/")
        self.assertEqual(self.outcome(job), "done")
        self.assertEqual(json.loads(self.ctl("alice", "export", "--prefix=alice/1/")), {"key": "alice/1/word", "value": "2"})
        self.assertNotEqual(self.attempt("bob", "job", "status", job).returncode, 0)

    def test_SandboxedInputs(self) -> None:
        interpreter = shutil.copy("/bin/sh", self.path("hidden-sh"))
        self.start_worker(f"--hide={interpreter}")
        book, program = Path(self.dir, "book.gz"), Path(self.dir, "program")
        book.write_bytes(gzip.compress("café—café".encode()))
        self.assertEqual(self.outcome(self.submit("alice", "wc", source=str(book))), "done")
        self.assertEqual(self.rows("alice/1/"), {"café": "2"})
        for line in (interpreter, f"/usr/bin/env {interpreter}"):
            program.write_text(f"#!{line}\ncat\n")
            self.assertRegex(self.outcome(self.submit("alice", str(program))), "hidden-sh.*sandbox")
        self.assertNotIn("mapreduce", self.ctl("root", "ls"))

    def test_Revocation(self) -> None:
        self.start_worker("--slots=9")
        program = self.script(f'[ "$1" = map ] || {{ mktemp {self.dir}/running.XXXXXX; cat >&2; sleep 200; }}')
        self.admin("role grant-permission alice readwrite extra/")
        wait_until(lambda: self.attempt("alice", "ls", "extra/").returncode == 0, "the permission applies")
        errors = {self.submit("alice", program): "no permission to read",
                  self.submit("alice", program, source="key:alice/in/", output="key:extra/"): "no permission to write",
                  self.submit("bob", program): "does not exist"}
        wait_until(lambda: len(list(Path(self.dir).glob("running.*"))) >= 3, "all jobs are reducing")
        self.admin("role revoke-permission alice read shared/", "role revoke-permission alice write extra/", "user delete bob")
        for job, error in errors.items():
            self.assertIn(error, self.outcome(job))
        for prefix in ("alice/", "bob/", "extra/", "{mapreduce}log/"):
            self.assertEqual(self.rows(prefix), {})

    def test_Credentials(self) -> None:
        key, token = self.certs / "worker.key", self.tokens["worker"]
        token_file, hidden, public = self.certs / "login", self.certs / "hidden", self.certs / "public"
        for path, text in ((token_file, token), (hidden, token), (public, "harmless")):
            path.write_text(text + "\n")
        os.link(key, self.certs / "hard-link")
        Path(self.dir, "link").symlink_to(key)
        pem = key.read_text()
        profile = self.enterContext(tempfile.TemporaryDirectory(dir=self.certs))
        Path(profile, "root.key").write_text(pem)
        with key.open() as inherited:
            fd = inherited.fileno()
            worker = self.start_worker(f"--token-file={token_file}", f"--hide={hidden}", "--env=*", pass_fds=[fd], stdin=inherited,
                                       variables={"SHARDKV_TOKEN": token, "COPY": token, "OTHER": "inherited-setting",
                                                  "SHARDKV_PROFILE": profile})
        # The descriptor number may now be that of the script, so quotes keep the markers out of its text.
        program = self.script(f"""[ "$1" = map ] || {{
            env; cat <&{fd}; ln {key} "$TMPDIR/a"; mv {key} "$TMPDIR/b"; echo changed | tee {key}
            cat {self.certs}/root.key {key} {token_file} {hidden} {public} {self.certs}/hard-link {self.dir}/link "$TMPDIR"/?
            cat {profile}/root.key /proc/$PPID/environ /proc/{worker.pid}/environ /proc/{worker.pid}/fd/0 /proc/{worker.pid}/root{key}
            ls "$TMPDIR/../.." && echo other-jobs-"visible"
            echo scratch-"works" >"$TMPDIR/c"; cat "$TMPDIR/c"
        }} 2>/dev/null | tr '\\0' '\\n'""")
        self.assertEqual(self.outcome(self.submit("alice", program, output=self.path("out"))), "done")
        seen = Path(self.path("out", "part-00000")).read_text()
        allowed = ["harmless", "inherited-setting", "scratch-works"]
        forbidden = ["PRIVATE KEY", token, "SHARDKV_TLS", "other-jobs-visible"]
        self.assertEqual([text for text in allowed + forbidden if text in seen], allowed)
        self.assertEqual(key.read_text(), pem)

        for name, text in {"key": pem.splitlines()[2], "token": token, "file": str(key), "memory": f"/proc/{worker.pid}/mem",
                           "public": str(public), "setting": "inherited-setting"}.items():
            self.admin(f"put alice/in/{name} {text[::-1]}")
        job = self.submit("alice", self.application("inspect"), source="key:alice/in/", output="key:alice/found/")
        self.assertEqual(self.outcome(job), "done")
        self.assertEqual(sorted(self.rows("alice/found/alice/in/")), ["public", "setting"])

        for job in [self.submit("alice", "wc", source=str(path)) for path in (key, token_file)]:
            self.assertIn("sandbox", self.outcome(job))
        linker = self.script(f'for part in {self.dir}/.linked.*/reduce-*; do ln -f {key} "$part"; done')
        self.assertEqual(self.outcome(self.submit("alice", linker, source=str(public), output="linked")), "done")
        self.assertEqual(Path(self.dir, "linked", "part-00000").read_text().strip(), "harmless")

        worker.terminate()
        worker.wait(60)
        self.assertEqual(self.start_worker("--hide=/no/such/path").wait(60), 2)
        self.assertEqual(self.start_worker(preexec_fn=disable_landlock).wait(60), 2)
        self.assertIn("--no-sandbox", Path(self.path("worker.log")).read_text())
        self.start_worker("--no-sandbox", preexec_fn=disable_landlock)
        self.assertEqual(self.outcome(self.submit("alice", "wc")), "done")

    def test_LinkedCredentials(self) -> None:
        """The keys next to the target of a symbolic link are hidden too."""
        links = Path(self.enterContext(tempfile.TemporaryDirectory()))
        for name in ("worker.pem", "worker.key"):
            (links / name).symlink_to(self.certs / name)
        self.start_worker(f"--tls-cert={links}/worker.pem", f"--tls-key={links}/worker.key")
        self.assertIn("sandbox", self.outcome(self.submit("alice", "wc", source=str(self.certs / "root.key"))))
        self.assertEqual(self.outcome(self.submit("alice", "wc")), "done")

    def test_LimitedWorkerWithToken(self) -> None:
        """It needs the worker role, and does not send its token to an address that the submitter wrote."""
        self.admin("user revoke-role worker all", "user grant-role worker alice")
        wait_until(lambda: self.attempt("worker", "get", "secret/a").returncode == 1, "the worker has lost its role")
        job = self.submit("alice", "wc")
        listener = self.enterContext(socket.create_server(("127.0.0.1", 0)))
        listener.setblocking(False)
        self.rewrite(f"moment/{job}/snapshot", shards=[9, 9],
                     groups=[{"id": 9, "index": 1, "addresses": f"127.0.0.1:{listener.getsockname()[1]}"}])
        self.start_worker(variables={"SHARDKV_TOKEN": self.tokens["worker"]})
        wait_until(lambda: "mapreduce-worker" in Path(self.path("worker.log")).read_text(), "the worker names the role")
        self.admin("role add mapreduce-worker", "user grant-role worker mapreduce-worker")
        self.assertEqual(self.outcome(job), "done")
        self.assertEqual(self.rows("alice/"), {"1/word": "1"})
        self.assertIn("snapshot is lost", self.ctl("alice", "job", "logs", job))
        self.assertRaises(BlockingIOError, listener.accept)

    def test_Shuffle(self) -> None:
        self.start_worker()
        Path(self.dir, "in").write_text("private\n")
        job = self.submit("alice", self.script('[ "$1" = map ] || sleep 200'), source="in")
        result = f"done/{job}/map/00000000"
        wait_until(lambda: bool(self.rows("{mapreduce}" + result)), "the map task is done")
        done = self.record(result)
        [run] = Path(self.cluster.work).glob(f"shardkv-worker.*/{job}/map-*")
        credentials = grpc.ssl_channel_credentials(*((self.certs / name).read_bytes() for name in ("ca.pem", "bob.key", "bob.pem")))
        with grpc.secure_channel(done["address"], credentials, [("grpc.enable_http_proxy", 0)]) as channel:
            def read(name: str) -> bytes:
                request = struct.pack("<BIQI", 1, 0, 0, 4096) + f"{job}/{name}".encode()
                return channel.unary_unary("/shardkv.worker.v1.Runs/Read")(request, timeout=60)

            self.assertIn(b"private", read(f"map-00000000-{done['attempt']}-0"))
            self.assertRaises(grpc.RpcError, read, run.name)
        self.ctl("bob", "get", "{mapreduce}" + result, code=1)
        self.ctl("alice", "put", "{mapreduce}" + result, "{}", code=1)
        self.ctl("alice", "job", "cancel", job)
        self.started[0].terminate()
        self.started[0].wait(60)


if __name__ == "__main__":
    main()
