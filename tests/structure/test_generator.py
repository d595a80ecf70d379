"""The generator of proto/generate/ on schemas of its own: one line adds a field, and a mistake fails the build.

    test_generator.py SOURCE_DIR BUILD_DIR
"""
import json
import shlex
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

SOURCE, BUILD = (Path(argument).resolve() for argument in sys.argv[1:3])


def proto_compiler():
    """The compiler and the flags of the proto module, with its warnings."""
    commands = json.loads((BUILD / "compile_commands.json").read_text())
    words = shlex.split(next(entry["command"] for entry in commands if entry["file"].endswith("proto/messages/wire.c")))
    return [*words[:words.index("-o")], "-O0"]


class Generator(unittest.TestCase):
    def setUp(self):
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def generate(self, text, command=("generate.py", "t.bin", "t_", "t")):
        (self.directory / "t.proto").write_text(f'syntax = "proto3";\npackage t;\n{text}\n')
        subprocess.run(["protoc", "--include_source_info", "--descriptor_set_out=t.bin", "t.proto"], cwd=self.directory, check=True)
        return subprocess.run([sys.executable, "-B", SOURCE / "proto/generate" / command[0], *command[1:]], cwd=self.directory,
                              capture_output=True, text=True, check=False)

    def test_each_line_gives_a_field_that_agrees_with_protoc(self):
        generated = self.generate("""
            message Row {
              optional int64 delta = 1;
              double share = 2;
            }
            message Page {
              bytes owner = 300;  // @max(3)
              repeated Row rows = 2;  // @array(2)
              repeated fixed32 sums = 3;  // @inline(4)
              oneof end {
                bool done = 4;
                string cursor = 5;
              }
            }""")
        self.assertEqual(generated.stderr, "")
        (self.directory / "main.c").write_text("""
            #include "t.h"
            #include <stdio.h>
            int main(void) {
                static uint8_t input[256];
                struct t_page page;
                struct buf out = {};
                int error = t_page_decode(bytes_of(input, fread(input, 1, sizeof(input), stdin)), &page);
                if (error != 0) { return -error; }
                t_page_encode(&page, &out);
                return fwrite(out.data, 1, out.size, stdout) != out.size || page.owner.size != 3;
            }""")
        subprocess.run([*proto_compiler(), "main.c", "t.c", BUILD / "proto/libproto.a", BUILD / "base/libbase.a",
                        "-lprotobuf-nanopb", "-lunistring", "-lxxhash"], cwd=self.directory, check=True)

        def round_trip(text):
            encoded = subprocess.run(["protoc", "--encode=t.Page", "t.proto"], cwd=self.directory, input=text.encode(),
                                     capture_output=True, check=True).stdout
            result = subprocess.run([self.directory / "a.out"], input=encoded, capture_output=True, check=False)
            return result.returncode, result.stdout == encoded

        self.assertEqual(round_trip("owner: 'ann' rows {delta: 0} rows {delta: -1 share: 0.5} sums: [1, 4000000000] done: false"),
                         (0, True))
        too_large = 2
        for text in "owner: 'anna'", "rows {} rows {} rows {}", "sums: [1, 2, 3, 4, 5]":
            self.assertEqual(round_trip(text), (too_large, False), text)

    def test_a_mistake_is_refused_with_its_place(self):
        for text, words in (("message A {\n bytes key = 1;  // @maximum(3)\n}", "A.key has the annotation @maximum"),
                            ("message A {\n A inner = 1;\n}", ".t.A contains itself"),
                            ("message A {\n float share = 1;\n}", "share: the type float is not supported")):
            result = self.generate(text)
            self.assertEqual(result.returncode, 1, text)
            self.assertIn(words, result.stderr)
            self.assertFalse((self.directory / "t.h").exists())

    def test_a_mistake_in_a_json_schema_is_refused_with_its_place(self):
        for field, words in (("string key = 1;  // @max(3)", "A.key has @max"), ("A inner = 1;", ".t.A is nested or contains itself"),
                             ("bytes key = 1;", "key has a type without a JSON form"),
                             ("string key = 1;  // @flatten", "A.key has @flatten")):
            result = self.generate(f"service S {{ rpc M(A) returns (A); }}\nmessage A {{\n {field}\n}}", ("json_tables.py", "t.bin", "t.c"))
            self.assertEqual(result.returncode, 1, field)
            self.assertIn(words, result.stderr)
            self.assertFalse((self.directory / "t.c").exists())


if __name__ == "__main__":
    unittest.main(argv=sys.argv[:1])
