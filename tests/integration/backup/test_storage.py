"""Backup storage through shardctl: test_storage.py BIN_DIR [CLASS[.TEST]...]"""
import base64
import json
import os
import re
import sys
import time
import unittest
import urllib.parse
from pathlib import Path

import s3_server
from s3_server import Refusal
from storage_fixture import ROLE, StorageTest, iso, issue_key, wait_until

BUCKET = "s3://bucket/prod"
ALWAYS = 10**6
KEY = bytes(range(224, 256))


def rewrite(pattern, replacement):
    def action(serve):
        status, body, headers = serve()
        return status, re.sub(pattern, replacement, body), headers
    return action


BROKEN_LISTINGS = [
    rewrite(rb"(?s).+", b"<html>Sign in</html>"),
    rewrite(rb"<(Contents|CommonPrefixes)>.*", b""),
    *(rewrite(rb"<IsTruncated>.*", b"<IsTruncated>true</IsTruncated>%s</ListBucketResult>" % token) for token in (
        b"", b"<NextContinuationToken></NextContinuationToken>", b"<NextContinuationToken>same</NextContinuationToken>")),
]


class Requests(StorageTest):
    def test_object_names_are_signed_and_stored_unchanged(self):
        for prefix in ["a b", "größe/日本", "a+b", "x/../y", "..", "./z", "a//b", "100%25&=?#*~'"]:
            self.ctl("backup", f"s3://bucket/{prefix}")
            self.assertEqual(self.ctl("backup", "verify", f"s3://bucket/{prefix}")["rows"], 1)
            for path in self.files(self.objects):
                self.assertEqual(urllib.parse.unquote(path.name).rsplit("/", 2)[0], prefix)
                path.unlink()

    def test_virtual_hosted_addressing(self):
        (self.work / ".aws/config").write_text("[default]\ns3 =\n  addressing_style = virtual\n")
        # libcurl maps *.localhost to loopback without a DNS query.
        self.env["AWS_ENDPOINT_URL_S3"] = f"http://localhost:{self.server.server_port}"
        self.ctl("backup", BUCKET)
        self.ctl("backup", "verify", BUCKET)
        self.assertEqual(self.count(r" bucket\.localhost:\d+/(\?|prod/)"), len(self.requests))
        self.env["AWS_S3_ADDRESSING_STYLE"] = "dns"
        self.fails("path, virtual or auto", "backup", "ls", BUCKET)

    def test_only_transient_errors_are_retried(self):
        for error in [(400, "RequestTimeout"), (400, "BadDigest"), (409, "OperationAborted"), (200, "InternalError")]:
            self.refuse("PUT.*shard-", *error)
            self.ctl("backup", BUCKET)
            self.assertEqual(self.faults_left, 0)
        self.ctl("backup", "verify", BUCKET)
        self.refuse("GET", 403, "AccessDenied", ALWAYS)
        self.fails("AccessDenied", "backup", "ls", BUCKET)
        self.assertEqual(len(self.requests), 1)

    def test_failed_multipart_upload_leaves_nothing(self):
        (self.work / "rows").write_text("key,value\n" + "".join(f"{{large}}{i},{'v' * 4_300_000}\n" for i in range(2)))
        for i in range(2):
            self.addCleanup(self.ctl, "delete", f"{{large}}{i}")
        self.ctl("load", "rows")
        self.refuse("PUT.*partNumber=1", 403, "AccessDenied")
        self.fails("cannot write.*AccessDenied", "backup", BUCKET, "--rate=none")
        self.assertEqual(self.count("DELETE.*uploadId"), 1)
        self.assertEqual((s3_server.uploads, self.files(self.objects)), ({}, {}))

    def test_listings_end(self):
        self.ctl("backup", BUCKET)
        for token in (b"", b"stale"):
            element = b"<NextContinuationToken>%s</NextContinuationToken>" % token
            self.on_request("list-type", rewrite(b"(?<=false</IsTruncated>)", element), 20)
            self.assertEqual(len(self.ctl("backup", "ls", BUCKET)["backups"]), 1)
            self.assertEqual(self.count("continuation-token"), 0)
        for action in BROKEN_LISTINGS:
            self.on_request("list-type", action, 20)
            self.fails("listing is incomplete", "backup", "ls", BUCKET)

    def test_backup_is_kept_if_its_manifest_may_be_stored(self):
        def store_and_refuse(serve):
            serve()
            raise Refusal(403, "AccessDenied")
        self.on_request("manifest", store_and_refuse, ALWAYS)
        self.fails("whether it exists", "backup", BUCKET, codes=[3])
        self.on_request("PUT.*manifest", store_and_refuse)
        self.ctl("backup", BUCKET)
        self.assertEqual(self.ctl("backup", "verify", BUCKET)["backups"], 2)


class Credentials(StorageTest):
    def setUp(self):
        super().setUp()
        del self.env["AWS_ACCESS_KEY_ID"], self.env["AWS_SECRET_ACCESS_KEY"]
        self.session_s = 3600

    def assert_renews(self, rotate):
        """All session keys expire during a backup."""
        def expire(serve):
            s3_server.EXPIRED.update(s3_server.KEYS.keys() - {"test-key"})
            rotate()
            return serve()
        rotate()
        self.on_request("PUT", expire)
        self.ctl("backup", BUCKET)
        self.assertEqual(self.faults_left, 0)

    def write_key(self):
        text = "[default]\r\naws_access_key_id={}\r\naws_secret_access_key={}\r\naws_session_token={}\r\n"
        (self.work / ".aws/credentials").write_text(text.format(*issue_key()), encoding="utf-8-sig")

    def write_token(self):
        self.identity_token = f"header.{len(s3_server.KEYS)}+/.signature"
        (self.work / "token").write_text(self.identity_token + "\n")

    def test_file_is_read_again(self):
        self.assert_renews(self.write_key)

    def test_follower_waits_for_a_late_renewal(self):
        self.write_key()
        with self.following(BUCKET):
            at = self.put("late")
            self.refuse("PUT.*journal", 400, "ExpiredToken", 2)
        self.assertEqual(self.faults_left, 0)
        self.assert_restores(BUCKET, at, "late")

    def test_process(self):
        def write_output():
            key = dict(zip(["AccessKeyId", "SecretAccessKey", "SessionToken"], issue_key(), strict=True))
            (self.work / "a key").write_text(json.dumps({"Version": 1, "Expiration": iso(time.time() + 3600), **key}))
        self.env["AWS_PROFILE"] = "backup"
        config = self.work / ".aws/config"
        config.write_text('[profile backup]\ncredential_process = cat "a key"\n')
        self.assert_renews(write_output)
        for command, message in [("exit 3", "exit code 3"), ("true", "JSON"), ("echo hunter2", "JSON"),
                                 ("echo '{\"Version\": 1}'", "AccessKeyId"), ("head -c 99999 /dev/zero", "bytes")]:
            config.write_text(f"[profile backup]\ncredential_process = {command}\n")
            self.assertNotIn("hunter2", self.fails(f"credential_process.*{message}", "backup", "ls", BUCKET))

    def test_web_identity(self):
        self.env["AWS_WEB_IDENTITY_TOKEN_FILE"] = "token"
        self.fails("AWS_ROLE_ARN", "backup", "ls", BUCKET)
        self.env["AWS_ROLE_ARN"] = ROLE
        self.fails("token file", "backup", "ls", BUCKET)
        self.assert_renews(self.write_token)
        self.assertEqual(self.count("STS"), 2)
        self.refuse("STS", 400, "IDPCommunicationError")
        self.ctl("backup", "verify", BUCKET)
        self.identity_token = "another"
        self.fails("InvalidIdentityToken", "backup", "ls", BUCKET)

    def test_renewal_does_not_wait_for_a_rejection(self):
        (self.work / ".aws/config").write_text(f"[default]\nrole_arn = {ROLE}\nweb_identity_token_file = token\n")
        self.write_token()
        self.session_s = 2
        self.on_request("GET", lambda serve: time.sleep(1.1) or serve())
        self.ctl("backup", "ls", BUCKET)
        self.assertGreaterEqual(self.count("STS"), 2)


class Plaintext(StorageTest):
    """The server stays on loopback. Linux delivers 0.0.0.0 there too, but it is no loopback address."""

    def setUp(self) -> None:
        super().setUp()
        self.network = f"http://0.0.0.0:{self.server.server_port}"
        (self.work / "key").write_text(KEY.hex())

    def assert_refused(self, secret: str, *flags: str) -> None:
        self.heal()
        for command in ("backup", "backup --follow", "backup verify", "restore"):
            self.fails(f"{secret}.*plaintext.*https", *command.split(), BUCKET, *flags)
        self.assertEqual(self.requests, [])

    def test_only_ciphertext_and_signatures_leave_loopback(self) -> None:
        self.env["AWS_ENDPOINT_URL_S3"] = self.network
        self.assert_refused("unencrypted backup")
        self.ctl("backup", BUCKET, "--key-file=key")
        self.env.update(zip(["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"], issue_key(), strict=True))
        self.assert_refused("session token", "--key-file=key")
        self.env["SHARDKV_INSECURE"] = "true"
        self.ctl("backup", "verify", BUCKET, "--key-file=key")

    def test_web_identity_token_stays_on_loopback(self) -> None:
        del self.env["AWS_ACCESS_KEY_ID"], self.env["AWS_SECRET_ACCESS_KEY"]
        (self.work / "token").write_text("secret")
        self.env.update(AWS_WEB_IDENTITY_TOKEN_FILE="token", AWS_ROLE_ARN=ROLE)
        for endpoint in (self.network, self.network.upper(), self.network.removeprefix("http://")):
            self.env["AWS_ENDPOINT_URL_STS"] = endpoint
            self.assert_refused("web identity token")

    def test_proxy_gets_no_secret(self) -> None:
        self.env.update(no_proxy="", NO_PROXY="", http_proxy=self.network)
        self.ctl("backup", BUCKET)
        self.assertEqual(self.count("http://"), 0)  # a proxy would get absolute URLs


class Encryption(StorageTest):
    def setUp(self):
        super().setUp()
        self.place = self.work / "backup"
        (self.work / "key").write_text(KEY.hex())
        (self.work / "other").write_text(KEY[::-1].hex())
        self.env["SHARDKV_BACKUP_KEY_FILE"] = "key"

    def test_files_and_directories_are_private(self):
        del self.env["SHARDKV_BACKUP_KEY_FILE"]
        (self.work / "existing").mkdir(0o755)
        for place in (self.place, self.work / "existing"):
            with self.following(place):
                pass
            self.ctl("backup", place)
            for path in [place, *place.rglob("*")]:
                self.assertEqual(path.stat().st_mode & 0o777, 0o700 if path.is_dir() else 0o600, path)

    def test_backup_by_root_belongs_to_the_owner_of_the_journal(self):
        with self.following(self.place):
            pass
        owner = os.geteuid() or 1
        for path in [self.place, *self.place.rglob("*")]:
            os.chown(path, owner, -1)
        self.ctl("backup", self.place)
        self.assertEqual({path.stat().st_uid for path in self.place.rglob("*")}, {owner})

    def assert_all_refuse(self, message, place, directory, *flags):
        before = self.files(directory)
        for command in ["backup", "backup --follow", "backup ls", "backup verify", "backup prune --keep=1", "restore"]:
            self.fails(message, *command.split(), place, *flags)
        self.assertEqual(self.files(directory), before)

    def test_round_trip_needs_the_key(self):
        for place, directory in [(self.place, self.place), (BUCKET, self.objects)]:
            self.env["SHARDKV_BACKUP_KEY_FILE"] = "key"
            with self.following(place):
                at = self.put("confidential" * 9000)
            self.assertTrue(self.ctl("backup", place)["parent"])
            self.ctl("backup", "verify", place)
            self.assert_restores(place, at, "confidential" * 9000)
            for path, content in self.files(directory).items():
                self.assertTrue(content.startswith(b"shkvcryp") and b"confidential" not in content, path)
            del self.env["SHARDKV_BACKUP_KEY_FILE"]
            self.assert_all_refuse("wrong key", place, directory, "--key-file=other")
            for pattern in ("*manifest", "*.rows", "*.log"):  # each kind of file alone is enough
                self.assert_all_refuse("is encrypted.*--key-file", place, directory)
                for path in list(directory.rglob(pattern)):
                    path.unlink()

    def test_plain_destination_refuses_a_key(self):
        del self.env["SHARDKV_BACKUP_KEY_FILE"]
        self.ctl("backup", self.place)
        self.assert_all_refuse("not encrypted", self.place, self.place, "--key-file=key")

    def test_changed_files_are_named(self):
        with self.following(self.place):
            self.put("changed")
        for path, content in self.files(self.place).items():
            for offset in (len(content) // 2, len(content) - 1):
                path.write_bytes(content[:offset] + bytes([content[offset] ^ 1]) + content[offset + 1:])
                self.fails(f"{path.name}.*authentication failed", "backup", "verify", self.place)
            path.write_bytes(content[:-1])
            self.fails(f"{path.name}.*truncated", "backup", "verify", self.place, codes=[int(path.suffix != ".log")])
            path.write_bytes(content)

    def test_killed_follower_is_resumed(self):
        with self.following(self.place) as follower:
            first = self.put("first")
            wait_until(lambda: any(span["to_unix_ms"] > first * 1000
                                   for span in self.ctl("backup", "ls", self.place)["journal"]))
            follower.kill()
            follower.wait()
        with self.following(self.place):
            second = self.put("second")
        self.assertEqual(len(self.ctl("backup", "verify", self.place)["journal"]), 1)
        self.assert_restores(self.place, first, "first")
        self.assert_restores(self.place, second, "second")

    def test_follower_stops_when_it_cannot_create_a_file(self):
        with self.following(self.place):
            pass
        self.put("while stopped")
        number, chain = max((self.place / "journal").iterdir()).name.split("-")
        obstacle = self.place / "journal" / f"{int(number) + 1:012}-{chain}"
        obstacle.mkdir()
        self.fails("cannot write the journal.*directory", "backup", self.place, "--follow")
        obstacle.rmdir()
        with self.following(self.place):
            pass
        self.assertEqual(len(self.ctl("backup", "verify", self.place)["journal"]), 1)

    def test_key_file_forms(self):
        self.ctl("backup", self.place)
        text, key_file = KEY.hex(), self.work / "key"
        for content in [KEY, KEY + b"\n", base64.encodebytes(KEY), base64.urlsafe_b64encode(KEY).rstrip(b"="),
                        f'# prod\r\n\r\n "{text.upper()}" \r\n'.encode(), f"{text[:60]}\n{text[60:]}\n".encode(),
                        *(f"\ufeff{text}\r\n".encode(name) for name in ("utf-8", "utf-16-le", "utf-16-be"))]:
            key_file.write_bytes(content)
            self.ctl("backup", "verify", self.place)
        for content in ["", "a password", text[:32], text[:43], text[:-1], text + "00", f"{text}\n{text}"]:
            key_file.write_text(content)
            self.assertNotIn(text[:16], self.fails("key file 'key' is (empty|invalid)", "backup", "new"))
        for name in ("missing", ".", ""):
            self.fails("key.file", "backup", "new", f"--key-file={name}")
        self.assertFalse((self.work / "new").exists())


class Prune(StorageTest):
    def record(self):
        """Three full backups, with two journal files after each. Returns a time within each file."""
        times = []
        for i in range(6):
            if i in (2, 4):
                self.ctl("backup", BUCKET, "--full")
            with self.following(BUCKET):
                times.append(self.put(str(i)))
        self.heal()
        return times

    def test_any_failed_read_deletes_nothing(self):
        times = self.record()
        before = self.files(self.objects)
        prune = ["backup", "prune", BUCKET, "--keep=2"]
        plan = self.ctl(*prune, "--dry-run")
        self.assertEqual((plan["removed"], plan["left"]), (1, 2))
        self.assertGreater(plan["removed_journal_files"], 0)
        for request in set(self.requests):
            for error in [(403, "AccessDenied"), (404, "NoSuchKey")]:
                self.refuse(re.escape(request) + "$", *error, ALWAYS)
                self.fails("Nothing was removed", *prune)
        for pattern, action in [("journal/", rewrite(rb"(?s).\Z", b"")), ("journal/", rewrite(b"jrnl\x01", b"jrnl\x63")),
                                ("journal/", rewrite(b"^shkv", b"xxxx")), ("manifest", rewrite(b"rows", b"xxxx")),
                                *(("prefix=prod%2Fjournal", action) for action in BROKEN_LISTINGS)]:
            self.on_request(pattern, action, ALWAYS)
            self.fails("Nothing was removed", *prune)
        self.assertEqual(self.files(self.objects), before)
        self.heal()
        self.assertEqual(self.ctl(*prune), {**plan, "dry_run": False})
        self.ctl("backup", "verify", BUCKET)
        for i in range(2, 6):
            self.assert_restores(BUCKET, times[i], str(i))

    def test_corrupt_newest_backup_keeps_the_older_one(self):
        place = self.work / "backups"
        self.put("0123456789" * 9000)
        self.ctl("backup", place)
        newest = self.ctl("backup", place, "--full")["backup"]
        path = max((place / newest).glob("*.rows"), key=lambda path: path.stat().st_size)
        content = bytearray(path.read_bytes())
        content[len(content) * 3 // 4] ^= 1
        path.write_bytes(content)
        self.fails("Nothing was removed", "backup", "prune", place, "--keep=1")

    def test_age(self):
        times = self.record()
        for age in ("30d", "1d12h", "1.5d", "36500d"):
            self.assertEqual(self.ctl("backup", "prune", BUCKET, f"--keep-within={age}")["left"], 3)
        for age in ("30", "0d", "-1d", "1,5d", "latest", "2020-01-01"):
            self.fails("invalid --keep-within", "backup", "prune", BUCKET, f"--keep-within={age}")
        self.assertEqual(self.count("DELETE"), 0)
        wait_until(lambda: time.time() > times[4] + 1)
        self.assertEqual(self.ctl("backup", "prune", BUCKET, "--keep-within=1s")["left"], 1)
        self.assert_restores(BUCKET, times[4], "4")

    def test_backup_that_starts_meanwhile_keeps_its_parent(self):
        first = self.ctl("backup", BUCKET)["backup"]
        self.ctl("backup", BUCKET, "--full")
        self.on_request("GET.*rows", lambda serve: s3_server.write(f"prod/{first[:16]}-00000000/shard-00000.rows", b"x") or serve())
        self.fails("changed the backups", "backup", "prune", BUCKET, "--keep=1")
        self.assertEqual(self.ctl("backup", "prune", BUCKET, "--keep=1")["left"], 2)
        self.assertEqual(self.count("DELETE"), 0)

    def test_backup_does_not_clean_up_after_a_false_404(self):
        name = self.ctl("backup", BUCKET)["backup"]
        for path in self.files(self.objects):
            path.rename(str(path).replace(name, "2001" + name[4:]))
        for code in ("NoSuchKey", "NotFound"):
            self.refuse("GET.*/2001.*manifest", 404, code, ALWAYS)
            self.ctl("backup", BUCKET)
            self.assertEqual(self.count("DELETE"), 0)

    def test_follower_does_not_resume_after_a_failed_read(self):
        with self.following(BUCKET):
            pass
        self.refuse("GET.*journal/", 403, "AccessDenied")
        self.fails("AccessDenied", "backup", BUCKET, "--follow")


if __name__ == "__main__":
    StorageTest.bin = Path(sys.argv.pop(1)).resolve()
    unittest.main()
