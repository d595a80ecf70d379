"""Checks that `shardctl load` reads each format by its rules, and reports what it does not load.

    test_load_formats.py BUILD_DIR [unittest's arguments]
"""
from __future__ import annotations

import base64
import bz2
import gzip
import json
import lzma
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path


class Formats(unittest.TestCase):
    def load(self, data: str | bytes, *flags: str, name: str = "rows", says: str = "", code: int = 0) -> list[tuple[object, ...]]:
        """Returns (key, value) or (key, value, ttl_ms) for each row. `says` must match standard error."""
        path = Path(self.enterContext(tempfile.TemporaryDirectory()), name)
        path.write_bytes(data.encode() if isinstance(data, str) else data)
        result = subprocess.run([f"{sys.argv[1]}/bin/shardctl", "load", "--dry-run", *flags, path],
                                capture_output=True, timeout=60, check=False)
        self.assertEqual(result.returncode, code, result.stderr)
        self.assertRegex(result.stderr.decode(), "(?s)" + says)
        return [tuple(json.loads(line).values()) for line in result.stdout.splitlines()]

    def test_ttls(self) -> None:
        for name, ttl in (("ttl_ms", 30000), ("TTL (ms)", 30000.0), ("pttl", 30000), ("ttlSeconds", 30), ("ttl", "30s")):
            expected = [("a", "x", 30000), ("b", "y"), ("c", "z")]
            self.assertEqual(self.load(f"key,value,{name}\na,x,{ttl}\nb,y,\nc,z,-1\n"), expected)
            rows = [{"key": key, "value": value, name: time} for key, value, time in zip("abc", "xyz", (ttl, None, -1), strict=True)]
            self.assertEqual(self.load(json.dumps(rows)), expected)
        for invalid in ("0", "-2", "soon", "30.000", "9" * 20):
            self.load(f"key\tvalue\tttl_ms\na\tx\t{invalid}\n", says='line 2: invalid "ttl_ms"', code=1)
        self.load("key,value,ttl_ms,ttl_s\na,x,5,5\n", says="two different TTLs", code=1)
        self.load('{"key":"a","value":"x","ttl_ms":{"\\u0001":1}}', says="invalid", code=1)

    def test_a_lost_expiry_is_refused(self) -> None:
        for name in ("ttl", "TTL", "expires_at", "Expiration", "cache_ttl", "exp", "valid until", "timeToLive", "lease"):
            for text in (f"key,value,{name}\na,x,30\n", json.dumps({"key": "a", "value": "x", name: 30})):
                self.assertEqual(self.load(text, says="never expire.*--ignore", code=1), [])
                self.assertEqual(self.load(text, f"--ignore=other,{name}"), [("a", "x")])
        self.load('[{"Key":"a","Flags":0,"Value":"eA==","LockIndex":1,"Session":"7"}]', says="never expire", code=1)
        self.assertEqual(self.load('{"key":"a","value":"x","expires_at":null,"bottle":1,"release":2}'), [("a", "x")])

    def test_suspicious_rows_need_literal(self) -> None:
        for text, form, says, rows in (
                ("key,value\na,1.23457E+17\n", "csv", "shortened", [("a", "1.23457E+17")]),
                ("key,value\nkey,value\n", "csv", "repeats the header", [("key", "value")]),
                ("key,value,ttl_ms\na,x\n", "csv", "ends before", [("a", "x")]),
                ("a\tNULL\n", "mysql", "NULL", [("a", "NULL")]),
                ("a\tx\r\n", "mysql", "carriage return", [("a", "x\r")]),
                ('A="${B}\nC=d"\n', "env", "not expanded", [("A", "${B}\nC=d")]),
                ("A=`x y`\n", "env", "backticks", [("A", "`x y`")]),
                ('{"header":{},"kvs":[{"key":"YQ=="}]}', "etcd", "--keys-only", [("a", "")])):
            self.assertEqual(self.load(text, f"--format={form}", "--keep-going", says=says + ".*--literal", code=1), [])
            self.assertEqual(self.load(text, f"--format={form}", "--literal"), rows)
        self.assertEqual(self.load('A=\'${B}\'\nC="\\$D"\nE=f # $G\n', "--format=env"), [("A", "${B}"), ("C", "$D"), ("E", "f")])

    def test_skipped_rows_are_refused(self) -> None:
        self.assertEqual(self.load("a,x\nkey,value\nz,y\n", says="above the header.*--from-line=3", code=1), [])
        self.assertEqual(self.load("a,x\nkey,value\nz,y\n", "--from-line=3"), [("z", "y")])
        self.load("key,value\na,x\n", "--from-line=4", says="past the end", code=1)
        page = '{"header":{},"kvs":[{"key":"YQ==","value":"eA=="}],"more":true,"count":2}'
        self.assertEqual(self.load(page, says="--limit", code=1), [])

    def test_quotes_in_a_guessed_table(self) -> None:
        self.load('key\tvalue\na\t"x"\n', says="quotes.*--format=tsv", code=1)
        self.assertEqual(self.load('"key"\t"value"\n"a"\t"x"\n'), [("a", "x")])
        self.assertEqual(self.load('key\tvalue\na\t"x""y"\n'), [("a", 'x"y')])

    def test_a_file_with_gateway_rows_is_refused_as_a_whole(self) -> None:
        for key in ("etcd:{kube}head", "redis:0:a"):
            text = f"key,value\na,x\n{key},y\nb,z\n".encode()
            for data in (text, gzip.compress(text)):
                self.assertEqual(self.load(data, says="line 3.*gateway.*Nothing was written", code=1), [])
            self.assertEqual(self.load(text, "--keep-going", says="gateway", code=1), [("a", "x"), ("b", "z")])

    def test_every_dropped_field_is_named(self) -> None:
        self.load("Title\nid,key,value,,created\n1,a,x,,\n2,b,y,z,2030\n", says='line 2.*"id".*"#4".*"created"')
        self.load('{"key":"a","value":"x","Value":"y","p":1}\n{"key":"b","value":"x","q":1}', says='"Value".*"p".*"q"')
        self.load('[{"key":"a","flags":7,"value":"eA=="}]', says='"flags"')
        self.assertEqual(self.load('[{"key":"a","value":"x","kvs":[]}]', says='"kvs"'), [("a", "x")])

    def test_consul_with_a_large_first_value(self) -> None:
        rows = [{"key": "a", "flags": 0, "value": base64.b64encode(b"x" * 200000).decode()}]
        self.assertTrue(self.load(json.dumps(rows)) == [("a", "x" * 200000)])

    def test_database_escapes(self) -> None:
        self.assertEqual(self.load('a\\tb\t"x"\\n\\\\N\\101\\x42\\v\n\\.\n', "--format=postgres"), [("a\tb", '"x"\n\\NAB\v')])
        self.assertEqual(self.load("key\tvalue\tttl_ms\na\t\\01\\Z\r\\\n\\\t\t\\N\n", "--format=mysql"), [("a", "\x001\x1a\r\n\t")])
        self.load("a\t\\N\n", "--format=postgres", says="NULL", code=1)
        self.load("a\tx\\", "--format=postgres", says="cut off", code=1)
        self.load("--\n-- PostgreSQL database dump\n", says="SQL dump", code=1)
        self.load("key\tvalue\na\tx\\ny\n", says="--format=tsv.*--format=postgres", code=1)
        self.assertEqual(self.load("key\tvalue\na\tx\\ny\n", "--format=tsv"), [("a", "x\\ny")])
        self.assertEqual(self.load("key\tvalue\na\tC:\\temp\n"), [("a", "C:\\temp")])

    def test_properties(self) -> None:
        text = b'! comment\\\r\na\\ b\\:c : \\u00e9\\uD83D\\uDE00\\t\\\r\n   #more \r\nq "x" # y\nl=\xe9\\\\\nempty'
        expected = [("a b:c", "é\U0001f600\t#more "), ("q", '"x" # y'), ("l", "é\\"), ("empty", "")]
        self.assertEqual(self.load(text, name="app.properties", says="quotes are part.*ISO-8859-1"), expected)
        self.assertEqual(self.load(text, "--format=properties", "--from-line=3"), expected[1:])
        for invalid in ("a=\\u12", "a=\\ud83d"):
            self.load(invalid, "--format=properties", says="invalid.*escape", code=1)
        self.load("url=http\\://host\n", says="--format=properties", code=1)

    def test_env(self) -> None:
        text = 'REDIS_URL="a \r\nX=\\"b\\"\\n" # note\r\nB=\'\\n\'\nC=x # note\nD= # note\nE=${C}#\n'
        expected = [("REDIS_URL", 'a \nX="b"\n'), ("B", "\\n"), ("C", "x"), ("D", ""), ("E", "${C}#")]
        self.assertEqual(self.load(text, "--literal", name=".env.local"), expected)
        self.assertEqual(self.load(text, "--format=env", "--literal", "--from-line=2"), expected[1:])
        self.load('A="x\nB=y\n', name=".env", says="does not close", code=1)

    def test_env_export_before_a_tab(self) -> None:
        self.assertEqual(self.load("export\tA=x\nexported=y\n", "--format=env"), [("A", "x"), ("exported", "y")])

    def test_compression(self) -> None:
        rows = [(f"k{i}", "x" * 300) for i in range(500)]
        text = "".join(f"{key}={value}\n" for key, value in rows).encode()
        files = [module.compress(text) for module in (gzip, bz2, lzma)]
        files += [subprocess.check_output([tool, "-c"], input=text) for tool in ("zstd", "lz4")]
        for data in files:
            self.assertTrue(self.load(data + data) == rows + rows)
            self.assertEqual(self.load(data[:-1], says="truncated", code=1), [])
            self.assertEqual(self.load(data[:-2] + bytes([data[-2] ^ 1]) + data[-1:], says="corrupt", code=1), [])
            self.load(data + b"appended=this line is not compressed\n", says="corrupt", code=1)

    def test_utf32(self) -> None:
        for encoding in ("utf-32", "utf-32-le", "utf-32-be"):
            self.assertEqual(self.load("key,value\na,é\U0001f600\n".encode(encoding)), [("a", "é\U0001f600")])


if __name__ == "__main__":
    unittest.main(argv=[sys.argv[0], *sys.argv[2:]])
