#!/usr/bin/env python3
"""Writes the structs of codec.h and the tables of schema.h from protoc's description of etcd.proto.

nanopb's structs would need a fixed size, a callback or a copy for each value, and lack the names for JSON.

    generate.py DESCRIPTOR_SET DIRECTORY
"""
import re
import sys
from collections.abc import Iterator
from pathlib import Path

from google.protobuf import descriptor_pb2 as pb  # type: ignore[import]

C_TYPES = {"BOOL": "bool", "ENUM": "enum {}", "INT64": "int64_t", "UINT64": "uint64_t", "BYTES": "struct bytes",
           "STRING": "struct bytes", "MESSAGE": "struct {}"}


def snake(name: str) -> str:
    return re.sub("(?<=[a-z])(?=[A-Z])", "_", name).lower()


def c_name(type_name: str) -> str:
    return "etcd_" + snake(type_name.rpartition(".")[2])


def kind_of(field: pb.FieldDescriptorProto) -> str:
    return str(pb.FieldDescriptorProto.Type.Name(field.type)).removeprefix("TYPE_")


def declare_enum(enum: pb.EnumDescriptorProto) -> Iterator[str]:
    if [value.number for value in enum.value] != list(range(len(enum.value))):
        sys.exit(f"the values of {enum.name} must be consecutive")
    name = c_name(enum.name)
    yield f"enum {name} {{ {', '.join(f'{name.upper()}_{value.name}' for value in enum.value)} }};"


def members(message: pb.DescriptorProto) -> Iterator[tuple[int, str]]:
    """Yields the alignment and the declaration of each member."""
    for field in message.field:
        kind, name = kind_of(field), snake(field.name)
        c_type = C_TYPES[kind].format(c_name(field.type_name))
        if field.label == field.LABEL_REPEATED:
            yield 8, f"{c_type} *{name}"
            yield 8, f"size_t {name}_count"
        else:
            yield {"BOOL": 1, "ENUM": 4}.get(kind, 8), f"{c_type} {'*' if kind == 'MESSAGE' else ''}{name}"
    for oneof in message.oneof_decl:
        yield 4, f"uint32_t {oneof.name}_case"
    if not message.field:
        yield 1, "char unused"


def declare_message(message: pb.DescriptorProto) -> Iterator[str]:
    name = c_name(message.name)
    yield f"\nstruct {name} {{"
    for _, member in sorted(members(message), key=lambda pair: -pair[0]):
        yield f"    {member};"
    yield "};"
    cases = [f"{name}_{field.name} = {field.number}".upper() for field in message.field if field.HasField("oneof_index")]
    if cases:
        yield f"enum {{ {', '.join(cases)} }};"
    yield f"extern const struct message_type {name}_type;"


def describe_field(message: pb.DescriptorProto, field: pb.FieldDescriptorProto) -> Iterator[str]:
    struct, kind, member = f"struct {c_name(message.name)}", kind_of(field), snake(field.name)
    yield f'.name = "{field.name}", .camel_name = "{field.json_name}", .number = {field.number}'
    yield f".kind = MESSAGE_{kind}, .offset = offsetof({struct}, {member})"
    if kind == "MESSAGE":
        yield f".type = &{c_name(field.type_name)}_type"
    if kind == "ENUM":
        yield f".values = {c_name(field.type_name)}_values"
    if field.label == field.LABEL_REPEATED:
        yield f".label = MESSAGE_REPEATED, .state_offset = offsetof({struct}, {member}_count)"
    if field.HasField("oneof_index"):
        yield f".label = MESSAGE_ONEOF, .state_offset = offsetof({struct}, {message.oneof_decl[field.oneof_index].name}_case)"


def describe_message(message: pb.DescriptorProto) -> Iterator[str]:
    name = c_name(message.name)
    yield f"const struct message_type {name}_type = {{.size = sizeof(struct {name}), .field_count = {len(message.field)},"
    if message.field:
        yield "    .fields = (const struct message_field[]){"
        for field in sorted(message.field, key=lambda field: int(field.number)):
            yield f"        {{{', '.join(describe_field(message, field))}}},"
        yield "    }"
    yield "};"


def main() -> None:
    (file,) = pb.FileDescriptorSet.FromString(Path(sys.argv[1]).read_bytes()).file
    header = ["/* Generated from etcd.proto. */", "#pragma once", '#include "gateway/etcd/wire/codec.h"']
    source = ['#include "gateway/etcd/wire/messages.h"', '#include "gateway/etcd/wire/schema.h"']
    for enum in [*file.enum_type, *(enum for message in file.message_type for enum in message.enum_type)]:
        header += declare_enum(enum)
        names = "".join(f'"{value.name}", ' for value in enum.value)
        source.append(f"static const char *const {c_name(enum.name)}_values[] = {{{names}NULL}};")
    for message in file.message_type:
        header += declare_message(message)
        source += describe_message(message)
    for name, lines in ("messages.h", header), ("messages.c", source):
        Path(sys.argv[2], name).write_text("\n".join(lines) + "\n", encoding="utf-8")


if __name__ == "__main__":
    main()
