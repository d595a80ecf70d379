#!/usr/bin/env python3
"""Writes the tables of cluster/control/json_schema.h for a .proto file whose messages travel as JSON.

    json_tables.py DESCRIPTOR_SET OUTPUT

docs/development/messages.md describes the annotations.
"""
import sys
from collections.abc import Iterator
from pathlib import Path

from google.protobuf import descriptor_pb2 as pb  # type: ignore[import]
from schema import ANNOTATION, SchemaError, SourcePath, snake

Field = pb.FieldDescriptorProto
SCALARS = {Field.TYPE_STRING: "string", Field.TYPE_BOOL: "bool", Field.TYPE_DOUBLE: "number"} | dict.fromkeys(
    (Field.TYPE_INT32, Field.TYPE_INT64, Field.TYPE_UINT32, Field.TYPE_UINT64), "integer")
SERVED_PACKAGE = "shardkv.v1"


class Tables:
    """Defines each `struct json_shape` once, after those that it refers to."""

    def __init__(self, file: pb.FileDescriptorProto) -> None:
        self._comments = {tuple(place.path): str(place.trailing_comments) for place in file.source_code_info.location}
        self._messages = {f".{file.package}.{message.name}": (message, (file.MESSAGE_TYPE_FIELD_NUMBER, index))
                          for index, message in enumerate(file.message_type)}
        self._unfinished: set[str] = set()
        self.definitions: dict[str, str] = {}

    def _note(self, path: SourcePath, allowed: tuple[str, ...], owner: str) -> str:
        notes = [str(name) for name, _ in ANNOTATION.findall(self._comments.get(path, ""))]
        if len(notes) > 1 or not set(notes) <= set(allowed):
            raise SchemaError(f"{owner} has @{' @'.join(notes)}; use at most one of {', '.join(allowed)}")
        return "".join(notes)

    def _define(self, name: str, kind: str, members: str = "") -> str:
        self.definitions.setdefault(name, f"static const struct json_shape {name} = {{.kind = JSON_SHAPE_{kind.upper()}{members}}};")
        return name

    def _element(self, field: pb.FieldDescriptorProto) -> str:
        if field.type == Field.TYPE_MESSAGE:
            return self.message(field.type_name)
        if field.type not in SCALARS:
            raise SchemaError(f"{field.name} has a type without a JSON form; use a string, bool, double, integer or message")
        return self._define(f"{SCALARS[field.type]}_value", SCALARS[field.type])

    def _shape(self, message: pb.DescriptorProto, field: pb.FieldDescriptorProto) -> str:
        if field.label != Field.LABEL_REPEATED:
            return self._element(field)
        entries = [entry for entry in message.nested_type if entry.options.map_entry and field.type_name.endswith(f".{entry.name}")]
        kind, element = ("map", self._element(entries[0].field[1])) if entries else ("list", self._element(field))
        return self._define(f"{kind}_of_{element}", kind, f", .element = &{element}")

    def _fields(self, name: str) -> Iterator[str]:
        if name not in self._messages or name in self._unfinished:
            raise SchemaError(f"{name} is nested or contains itself; use top-level messages without cycles")
        self._unfinished.add(name)
        message, path = self._messages[name]
        for index, field in enumerate(message.field):
            owner = f"{message.name}.{field.name}"
            note = self._note((*path, message.FIELD_FIELD_NUMBER, index), ("flatten", "relayed"), owner)
            if note != "flatten":
                yield f'{{"{field.name}", &{self._shape(message, field)}, {str(note == "relayed").lower()}}}'
            elif field.type == Field.TYPE_MESSAGE and field.label != Field.LABEL_REPEATED:
                yield from self._fields(field.type_name)
            else:
                raise SchemaError(f"{owner} has @flatten, but is not a single message")
        self._unfinished.remove(name)

    def message(self, name: str) -> str:
        """Returns the name of the message's shape in C."""
        fields = "".join(f"\n    {field}," for field in dict.fromkeys(self._fields(name)))
        message, path = self._messages[name]
        kind = {"": "object", "array": "tuple", "any": "any"}[self._note(path, ("array", "any"), message.name)]
        return self._define(f"{snake(message.name)}_message", kind, f", .fields = (const struct json_field[]){{{fields}\n    {{}}}}")


def generate(file: pb.FileDescriptorProto) -> str:
    tables = Tables(file)
    methods = [f'    {{"/{SERVED_PACKAGE}.{service.name}/{method.name}", '
               f"&{tables.message(method.input_type)}, &{tables.message(method.output_type)}}},"
               for service in file.service for method in service.method]
    return "\n".join([f"/* Generated from proto/{file.name}. */", '#include "cluster/control/json_schema.h"', *tables.definitions.values(),
                      "const struct json_method json_methods[] = {", *methods, "    {}};", ""])


if __name__ == "__main__":
    try:
        Path(sys.argv[2]).write_text(generate(pb.FileDescriptorSet.FromString(Path(sys.argv[1]).read_bytes()).file[0]), encoding="utf-8")
    except SchemaError as error:
        sys.exit(f"error: {error}")
