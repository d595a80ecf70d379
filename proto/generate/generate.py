#!/usr/bin/env python3
"""Writes the C structs and codecs of a .proto file, as OUTPUT.h and OUTPUT.c.

    generate.py DESCRIPTOR_SET PREFIX OUTPUT

docs/development/messages.md describes the result.
"""
import sys
from collections.abc import Iterator
from pathlib import Path

from members import Member, field_constant, member_of
from schema import Message, Schema, SchemaError


def declare_struct(name: str, members: list[Member], extra: list[str]) -> Iterator[str]:
    """Inline arrays come last, so that a copy can leave out their unused elements."""
    yield f"struct {name} {{"
    for oneof in dict.fromkeys(member.field.oneof for member in members if member.field.oneof):
        choices = [line for member in members if member.field.oneof == oneof for line in member.declarations]
        extra = [*extra, f"uint32_t {oneof}_case", f"union {{ {'; '.join(choices)}; }}"]
    plain, arrays = ([line for member in members if not member.field.oneof and ("inline" in member.field.notes) == is_array
                      for line in member.declarations] for is_array in (False, True))
    yield from (f"    {line};" for line in [*plain, *extra, *arrays] or ["char unused"])
    yield "};"


def has_sequence(members: list[Member]) -> bool:
    return any(member.functions for member in members)


def declare(message: Message, members: list[Member]) -> Iterator[str]:
    extra = message.notes.get("member", []) + (["struct bytes encoded"] if has_sequence(members) else [])
    if "nest" in message.notes:
        struct, name = message.notes["nest"]
        yield from declare_struct(struct, [member for member in members if member.field.name != "header"], [])
        members, extra = [member for member in members if member.field.name == "header"], [f"struct {struct} {name}"]
    yield from declare_struct(message.name, members, extra)
    if message.fields:
        yield f"enum {{ {', '.join(f'{field_constant(message, field)} = {field.number}' for field in message.fields)} }};"


def private_functions(message: Message, members: list[Member]) -> dict[str, list[str]]:
    name = message.name
    members = sorted(members, key=lambda member: member.field.number)
    # `put` is compiled twice, once to count and once to write, so neither copy tests which one it is.
    return {
        f"WIRE_INLINE void put_{name}([[maybe_unused]] struct wire_writer *w, [[maybe_unused]] const struct {name} *m)": [
            member.put for member in members],
        f"static size_t size_{name}(const struct {name} *m)": ["struct wire_writer w = {};", f"put_{name}(&w, m);", "return w.size;"],
        f"[[gnu::nonnull]] static size_t write_{name}(const struct {name} *m, uint8_t *at)": [
            "struct wire_writer w = {.data = at};", f"put_{name}(&w, m);", "return w.size;"],
        f"static int merge_{name}(struct bytes input, [[maybe_unused]] struct {name} *m)": [
            "WIRE_READER(r, input);", "m->encoded = input;" if has_sequence(members) else "",
            *(f"uint32_t taken_{field.name} = 0;" for field in message.fields if "fixed" in field.notes),
            "while (wire_next(r)) { switch (r->field) {",
            *(f"case {member.field.number}: {{ {member.get} break; }}" for member in members if member.get),
            "default: break; } }", *(member.check for member in members),
            *(f"if (r->error == 0) {{ r->error = {check}(m); }}" for check in message.notes.get("check", [])), "return r->error;"]}


def public_functions(message: Message, members: list[Member]) -> dict[str, list[str]]:
    name = message.name
    frees = [member.free for member in members if member.free]
    functions = {
        f"void {name}_encode(const struct {name} *m, struct buf *out)": [
            f"size_t size = size_{name}(m);", f"size_t written = write_{name}(m, buf_reserve(out, size));",
            "ASSERT(written == size);", "out->size += size;", *(member.append for member in members)],
        f"[[nodiscard]] int {name}_decode(struct bytes input, struct {name} *m)": [
            "memset(m, 0, sizeof(*m));", f"int error = merge_{name}(input, m);",
            f"if (error != 0) {{ {name}_deinit(m); }}" if frees else "", "return error;"]}
    if frees:
        functions[f"void {name}_deinit(struct {name} *m)"] = frees
    return functions | {prototype: [body] for member in members for prototype, body in member.functions.items()}


def define(prototype: str, body: list[str]) -> str:
    return "\n".join([prototype, "{", *(f"    {line}" for line in body if line), "}"])


def generate(schema: Schema, output: Path) -> None:
    banner = f"/* Generated from proto/{schema.file_name}, which describes the fields. See proto/messages/messages.h. */"
    header = [banner, "#pragma once", '#include "proto/messages/types.h"']
    source = [banner, f'#include "{output.name}.h"', '#include "proto/messages/hooks.h"', '#include "proto/messages/wire.h"']
    for enum in schema.enums.values():
        header.append(f"enum {enum.name} {{ {', '.join(f'{name} = {number}' for name, number in enum.values.items())} }};")
    for message in schema.messages_in_order():
        members = [member_of(schema, message, field) for field in message.fields]
        public = public_functions(message, members)
        header += ["", *declare(message, members), *(f"{prototype};" for prototype in public)]
        source += [define(prototype, body) for prototype, body in (private_functions(message, members) | public).items()]
    for suffix, lines in (".h", header), (".c", source):
        path, text = output.with_suffix(suffix), "\n".join(lines) + "\n"
        if not path.exists() or path.read_text(encoding="utf-8") != text:  # a new comment then recompiles nothing
            path.write_text(text, encoding="utf-8")


if __name__ == "__main__":
    try:
        generate(Schema(Path(sys.argv[1]), sys.argv[2]), Path(sys.argv[3]))
    except SchemaError as error:
        sys.exit(f"error: {error}")
