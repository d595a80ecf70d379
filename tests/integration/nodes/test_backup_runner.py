"""The runner of scheduled backups: its permissions, and other writers in its destination."""
import contextlib
import os
import signal
import subprocess
import time
from pathlib import Path

from fixture import main
from nodes import wait_for
from processes import is_alive
from test_backups import (
    CREDENTIALS,
    DAILY,
    FENCE,
    BackupsTest,
    await_point,
    await_state,
    listing,
    s3_server,
    state,
    until,
)
from test_ca import add_shop, create_key, issue
from test_recovery import lose_replicas, run, use_only


def await_verification(cluster):
    return await_state(cluster, lambda found: found["verified_at_ms"] or found["error"], "a verification")


def runner_flags(cluster):
    """The flags for the runner's certificate, and the one for its token."""
    process = Path(f"/proc/{cluster[1].backup_runner_pid()}")
    token = cluster.work / "token"
    token.touch(0o600)
    for path in (process / "fd").iterdir():
        with contextlib.suppress(FileNotFoundError):
            if "memfd:secret" in str(path.readlink()) and "backup-runner" in path.read_text():
                token.write_text(path.read_text())
    return [word for word in (process / "cmdline").read_text().split("\0") if word.startswith("--tls")], f"--token-file={token}"


@contextlib.contextmanager
def follower(cluster, programs, *arguments):
    """Yields its first line when it is recording. It then stops at a consistent point."""
    with subprocess.Popen([f"{programs}/shardctl", "backup", *arguments, "--follow"], env=cluster.environment,
                          stderr=subprocess.PIPE, text=True) as process:
        try:
            yield next(line for line in process.stderr if "is recorded" in line)
        finally:
            process.terminate()
            process.communicate()


class Runner(BackupsTest):
    def schedule_to_bucket(self, cluster, handler=s3_server.Handler):
        destination = self.serve_bucket(cluster, handler)
        cluster.environment |= CREDENTIALS
        self.create_single(cluster)
        cluster.ctl("backup", "schedule", *destination, *DAILY)
        return destination

    def test_RunnerPermissions(self):
        with self.cluster() as cluster:
            self.create_single(cluster)
            shop, key = add_shop(cluster), create_key(cluster)

            def exports_ca(name, *flags):
                cluster.ctl(*flags, "backup", f"{cluster.work}/{name}", key)
                return (cluster.work / name / "manifest").stat().st_size > plain_bytes + 500

            cluster.ctl("backup", "schedule", f"{cluster.work}/plain", *DAILY)
            self.assertEqual(await_verification(cluster)["error"], "")
            self.assertTrue(listing(cluster, f"{cluster.work}/plain")["backups"][0]["has_users"])
            plain_bytes = next(cluster.work.glob("plain/*/manifest")).stat().st_size
            node, token = runner_flags(cluster)
            self.assertFalse(exports_ca("unneeded", *node, token))

            cluster.ctl("backup", "schedule", f"{cluster.work}/encrypted", key, *DAILY)
            self.assertEqual(await_verification(cluster)["error"], "")
            node, token = runner_flags(cluster)
            self.assertTrue(exports_ca("needed", *node, token))
            self.assertFalse(exports_ca("elsewhere", *shop, token))
            self.assertEqual(cluster.ctl(*node, token, "get", "a"), "b")
            for command in ("put a c", "delete a", "user add other", "auth disable", "backup schedule off", "cert rotate begin",
                            "node token", f"cert issue shop --dir={cluster.work}/other", f"node drain {cluster[1].address}"):
                with self.subTest(command):
                    done = cluster.run(*node, token, *command.split())
                    self.assertEqual(done.returncode, 1, done.stderr)
                    self.assertRegex(done.stderr, "permission|administrator")

    def test_RunnerBesideManualBackups(self):
        with self.cluster() as cluster:
            destination = f"{cluster.work}/backup"
            self.create_single(cluster)
            shop = add_shop(cluster)
            now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
            manual = Path(destination, f"{now}-00000001")
            manual.mkdir(parents=True)
            cluster.ctl("backup", "schedule", destination, *DAILY)
            self.assertEqual(await_verification(cluster)["error"], "")
            manual.rename(Path(destination, f"{now}-5c4ed001"))  # as if the runner were taking it
            cluster.ctl("backup", "verify", destination)

            cluster.ctl(*shop, "backup", destination)
            wait_for(lambda: listing(cluster, destination)["backups"][-1].get("has_users"), "a backup with the users follows")

    def test_RunnerSavesNextCa(self):
        with self.cluster() as cluster, self.cluster() as new:
            self.create_single(cluster)
            add_shop(cluster)
            destination = (f"{cluster.work}/backup", create_key(cluster))
            cluster.ctl("backup", "schedule", *destination, *DAILY)
            first_ms = await_verification(cluster)["last_backup_at_ms"]
            cluster.ctl("cert", "rotate", "begin")
            shop = issue(cluster, "shop")
            await_state(cluster, lambda found: found["last_backup_at_ms"] > first_ms, "a backup with both CAs")
            await_point(cluster)
            self.assertLess(len(listing(cluster, *destination)["backups"]), 4)
            cluster[1].kill()
            self.create_single(new)
            new.ctl("restore", *destination)
            self.assertEqual(new.ctl(*shop, "get", "a"), "b")

    def recover(self, survivor):
        use_only(survivor.cluster, survivor)
        wait_for(lambda: run(survivor, "--dry-run").returncode == 0, "the node can plan a recovery")
        done = run(survivor, "--confirm=recover")
        self.assertEqual(done.returncode, 0, done.stderr)

    def test_RunnerAfterRecovery(self):
        with self.cluster() as cluster:
            destination = (f"{cluster.work}/backup", create_key(cluster))
            cluster.create(3, "--shards=4")
            cluster.ctl("backup", "schedule", *destination, *DAILY)
            await_verification(cluster)
            cluster[1].destroy()
            cluster[2].destroy()
            self.recover(cluster[3])
            cluster.ctl("put", "key", "value")
            point_ms = await_point(cluster)["restorable_at_ms"]
            cluster.ctl("delete", "key")
            cluster.ctl("restore", *destination, until(point_ms))
            self.assertEqual(cluster.ctl("get", "key"), "value")

    def test_RunnerSavesLostCa(self):
        with self.cluster() as cluster, self.cluster() as new:
            self.create_single(cluster)
            shop, destination = add_shop(cluster), (f"{cluster.work}/backup", create_key(cluster))
            cluster.ctl("backup", "schedule", *destination, *DAILY)
            await_verification(cluster)
            lose_replicas([cluster[1]], 0)
            self.recover(cluster[1])
            self.assertIsNone(state(cluster))
            cluster.ctl("backup", "schedule", *destination, *DAILY)
            self.assertEqual(await_verification(cluster)["error"], "")
            await_point(cluster)
            self.assertLess(len(listing(cluster, *destination)["backups"]), 4)
            cluster[1].kill()

            self.create_single(new)
            new.ctl("restore", *destination)
            get = (f"--tls-ca={new.profile}/ca.pem", *shop[1:], "get", "a", "--timeout=3s")
            wait_for(lambda: new.run(*get).returncode == 0, "the old certificate works")
            new.ctl("cert", "rotate", "finish")
            self.assertIn('"restored"', new.ctl("restore", *destination, "--users=replace", "--json"))
            self.assertNotEqual(new.run(*get).returncode, 0)

    def test_RunnerFreesFullDestination(self):
        """Needs its own mount namespace."""
        with self.cluster() as cluster, contextlib.ExitStack() as stack:
            destination = cluster.work / "backup"
            destination.mkdir()
            subprocess.run(["mount", "-t", "tmpfs", "-o", "size=2m", "backup", destination], check=True)
            stack.callback(subprocess.run, ["umount", "--lazy", destination], check=True)
            self.create_single(cluster)
            cluster.ctl("backup", "schedule", str(destination), *DAILY)
            await_verification(cluster)
            unfinished = destination / time.strftime("%Y%m%dT%H%M%SZ-5c4ed001", time.gmtime())
            unfinished.mkdir()
            self.assertRaises(OSError, (unfinished / "shard-00000.rows").write_bytes, bytes(3 << 20))
            self.put_rows(cluster, cluster[1].address)
            await_state(cluster, lambda found: "No space" in found["error"], "the journal fails")
            cluster.ctl("restore", str(destination), "--dry-run", until(await_point(cluster)["restorable_at_ms"]))

    def test_RunnerLosesBucket(self):
        """A clone advances the fence between the runner's read and write of it, during a backup."""
        objects = []

        def stored():
            return sorted(Path(s3_server.FOLDER).iterdir())

        class Handler(s3_server.Handler):
            def run(self, body):
                if self.command == "PUT" and self.path.endswith(FENCE) and not objects and any(".rows" in path.name for path in stored()):
                    s3_server.write(self.path.removeprefix("/bucket/"), b"clone")
                    objects.extend(stored())
                return super().run(body)

        with self.cluster() as cluster:
            destination = self.serve_bucket(cluster, Handler)
            cluster.environment |= CREDENTIALS
            self.create_single(cluster)
            cluster.run("backup", "schedule", *destination, *DAILY)
            found = await_state(cluster, lambda found: found["verified_at_ms"] or (found["error"] and not found["node"]), "the runner exits")
            self.assertIn("another process", found["error"])
            self.assertEqual((found["restorable_at_ms"], stored()), (0, objects))
            await_state(cluster, lambda found: found["verified_at_ms"] and not found["error"], "the next runner succeeds")

    def test_RunnerMarkers(self):
        with self.cluster() as cluster:
            self.create_single(cluster)
            journal = cluster.work / "backup" / "journal"
            cluster.ctl("backup", "schedule", str(journal.parent), *DAILY)
            earlier = next(journal.glob("schedule-*"))
            later = journal / f"schedule-{earlier.name.split('-')[1]}-00001000-00000000"  # as a paused runner finds it
            later.touch()
            cluster.ctl("backup", "schedule", str(journal.parent), *DAILY)
            self.assertEqual((earlier.exists(), later.exists()), (False, True))

            # The controllers withdraw the point before the next runner starts.
            await_point(cluster)
            os.kill(cluster[1].backup_runner_pid(), signal.SIGKILL)
            journal.parent.rename(cluster.work / "unmounted")
            found = await_state(cluster, lambda found: found["restorable_at_ms"] == 0, "the point is withdrawn")
            self.assertIn("process exited", found["error"])

    def test_RunnerRetriesBucket(self):
        """The bucket refuses deletions, and later drops all connections."""
        faults = set()

        class Handler(s3_server.Handler):
            def handle_one_request(self):
                self.rfile.peek(1)
                if "down" in faults:
                    self.close_connection = True
                else:
                    super().handle_one_request()

            def run(self, body):
                if self.command in faults and "schedule-" not in self.path:
                    raise s3_server.Refusal(403, "AccessDenied")
                return super().run(body)

        with self.cluster() as cluster:
            destination = self.schedule_to_bucket(cluster, Handler)
            await_verification(cluster)
            for _ in range(3):
                cluster.ctl("backup", *destination, "--full")
                await_point(cluster)
            faults.add("DELETE")
            cluster.run("backup", "schedule", *destination, "--every=1d", "--keep-within=1s")
            await_state(cluster, lambda found: found["verified_at_ms"] and found["error"], "pruning fails")
            self.assertIn("cannot remove", cluster.run("status").stdout)
            faults.clear()
            await_state(cluster, lambda found: not found["error"], "pruning succeeds")

            faults.add("down")
            cluster.ctl("put", "key", "value")
            wait_for(lambda: state(cluster)["error"], "an error", seconds=180)
            self.assertNotEqual(state(cluster)["restorable_at_ms"], 0)
            faults.clear()
            wait_for(lambda: not state(cluster)["error"], "the next runner succeeds", seconds=180)
            point_ms = await_point(cluster)["restorable_at_ms"]
            cluster.ctl("delete", "key")
            cluster.ctl("restore", *destination, until(point_ms))
            self.assertEqual(cluster.ctl("get", "key"), "value")

    def test_RunnerOutlivesFollower(self):
        class Handler(s3_server.Handler):
            def run(self, body):
                if self.command == "PUT" and self.path.endswith(".rows") and "-5c4ed" not in self.path:
                    raise s3_server.Refusal(403, "AccessDenied")  # the follower completes no backup
                return super().run(body)

        with self.cluster() as cluster:
            destination = self.schedule_to_bucket(cluster, Handler)
            await_verification(cluster)
            cluster.ctl("put", "key", "first")
            runner = cluster[1].backup_runner_pid()
            cluster.ctl("backup", "schedule", "off")
            wait_for(lambda: not is_alive(runner), "the runner exits")
            with follower(cluster, cluster.bin, *destination):
                cluster.ctl("put", "key", "second")
            cluster.ctl("backup", "schedule", *destination, *DAILY)
            await_point(cluster)
            self.assertEqual(len(listing(cluster, *destination)["backups"]), 1, "the journal has a gap")
            cluster.ctl("restore", *destination, "--dry-run")


if __name__ == "__main__":
    main()
