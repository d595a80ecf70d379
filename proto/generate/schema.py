"""Reads protoc's description of a .proto file, with the annotations in its trailing comments.

docs/development/messages.md describes the annotations.
"""
import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from google.protobuf import descriptor_pb2 as pb  # type: ignore[import]

Notes = dict[str, list[str]]  # an annotation's arguments by its name
SourcePath = tuple[int, ...]

ANNOTATION = re.compile(r"@(\w+)(?:\(([^)]*)\))?")
ARRAY_NOTES = {"array", "inline", "fixed", "list"}
FIELD_NOTES = ARRAY_NOTES | {"as", "type", "convert", "min", "max", "known", "required", "invalid", "key", "text", "name",
                             "address", "copy", "owned", "raw", "codec", "has"}
MESSAGE_NOTES = {"c", "member", "nest", "always", "if", "check"}
KEY_NOTES: Notes = {"max": ["KEY_BYTES_MAX"], "required": [], "invalid": []}


class SchemaError(Exception):
    """The file uses something that the generator does not support."""


@dataclass
class Enum:
    name: str  # in C
    values: dict[str, int]


@dataclass
class Field:
    name: str
    number: int
    kind: str  # "uint64", "bytes", "message", ...
    type_name: str  # of an enum or a message
    repeated: bool
    optional: bool
    oneof: str
    notes: Notes


@dataclass
class Message:
    name: str  # in C
    fields: list[Field]
    notes: Notes


def snake(name: str) -> str:
    return re.sub("(?<=[a-z0-9])(?=[A-Z])", "_", name).lower()


class Schema:
    """The enums and messages of one file, by their full protobuf names. Their C names begin with `prefix`."""

    def __init__(self, descriptor_set: Path, prefix: str) -> None:
        (file,) = pb.FileDescriptorSet.FromString(descriptor_set.read_bytes()).file
        self._comments = {tuple(place.path): str(place.trailing_comments) for place in file.source_code_info.location}
        self.file_name = str(file.name)
        self.enums: dict[str, Enum] = {}
        self.messages: dict[str, Message] = {}
        for index, enum in enumerate(file.enum_type):
            self._add_enum(enum, (file.ENUM_TYPE_FIELD_NUMBER, index), f".{file.package}", prefix)
        for index, message in enumerate(file.message_type):
            self._add_message(message, (file.MESSAGE_TYPE_FIELD_NUMBER, index), f".{file.package}", prefix)

    def _notes(self, path: SourcePath, allowed: set[str], owner: str) -> Notes:
        notes = {name: [word.strip() for word in arguments.split(",") if word]
                 for name, arguments in ANNOTATION.findall(self._comments.get(path, ""))}
        if unknown := sorted(notes.keys() - allowed):
            raise SchemaError(f"{owner} has the annotation @{unknown[0]}; use one of {', '.join(sorted(allowed))}")
        return KEY_NOTES | notes if "key" in notes else notes

    def _add_enum(self, enum: pb.EnumDescriptorProto, path: SourcePath, scope: str, prefix: str) -> None:
        default = prefix + snake(enum.name)
        is_nested = len(path) > 2
        name, value_prefix = self._notes(path, {"c"}, enum.name).get("c", [default, (prefix if is_nested else f"{default}_").upper()])
        self.enums[f"{scope}.{enum.name}"] = Enum(name, {
            value_prefix + value.name.removeprefix(f"{snake(enum.name).upper()}_"): value.number
            for index, value in enumerate(enum.value)
            if not self._notes((*path, enum.VALUE_FIELD_NUMBER, index), {"omit"}, value.name)})

    def _add_message(self, message: pb.DescriptorProto, path: SourcePath, scope: str, prefix: str) -> None:
        if message.nested_type:
            raise SchemaError(f"{message.name} has a nested message or a map; use a top-level message")
        notes = self._notes(path, MESSAGE_NOTES, message.name)
        name = notes.get("c", [prefix + snake(message.name)])[0]
        for index, enum in enumerate(message.enum_type):
            self._add_enum(enum, (*path, message.ENUM_TYPE_FIELD_NUMBER, index), f"{scope}.{message.name}", f"{name}_")
        self.messages[f"{scope}.{message.name}"] = Message(name, [
            Field(name=field.name, number=field.number, kind=field.Type.Name(field.type).removeprefix("TYPE_").lower(),
                  type_name=field.type_name, repeated=field.label == field.LABEL_REPEATED, optional=field.proto3_optional,
                  oneof="" if field.proto3_optional or not field.HasField("oneof_index") else message.oneof_decl[field.oneof_index].name,
                  notes=self._notes((*path, message.FIELD_FIELD_NUMBER, index), FIELD_NOTES, f"{message.name}.{field.name}"))
            for index, field in enumerate(message.field)], notes)

    def messages_in_order(self) -> Iterator[Message]:
        """Yields each message after those that it contains."""
        done: set[str] = set()

        def visit(name: str, outer: tuple[str, ...]) -> Iterator[Message]:
            if name in outer:
                raise SchemaError(f"{name} contains itself, so its decoder's depth would have no limit")
            if name not in done:
                for field in self.messages[name].fields:
                    if field.kind == "message":
                        yield from visit(field.type_name, (*outer, name))
                done.add(name)
                yield self.messages[name]

        for name in self.messages:
            yield from visit(name, ())
