"""How one value of a field is stored, written and read. The generated code calls proto/messages/wire.h."""
from dataclasses import dataclass

from schema import Field, Schema, SchemaError

# The C type, the encoding, and the largest number that is accepted.
NUMBERS = {"bool": ("bool", "varint", "UINT32_MAX"), "enum": ("", "varint", "UINT32_MAX"),
           "uint32": ("uint32_t", "varint", "UINT32_MAX"), "uint64": ("uint64_t", "varint", "UINT64_MAX"),
           "int32": ("int32_t", "varint", "UINT64_MAX"), "int64": ("int64_t", "varint", "UINT64_MAX"),
           "fixed32": ("uint32_t", "fixed32", "UINT32_MAX"), "fixed64": ("uint64_t", "fixed64", "UINT64_MAX")}
TEXTS = {"text": "WIRE_TEXT", "name": "WIRE_NAME", "address": "WIRE_ADDRESS"}


@dataclass
class Value:
    """Pieces of C, in which `$` stands for the value, `w` for the writer and `r` for the reader."""
    declaration: str
    is_set: str
    put: str  # writes the field, also if it has its default value
    get: str
    free: str = ""
    valid: str = ""  # a condition on the decoded value
    wire_type: str = ""  # of a number, which can be packed
    number: str = ""  # that number as a uint64_t
    is_appended: bool = False  # `put` appends to the buffer `out`, after the other fields


def number_value(schema: Schema, field: Field) -> Value:
    notes = field.notes
    c_type, encoding, largest = NUMBERS[field.kind]
    conditions = [f"$ {operator} {notes[name][0]}" for name, operator in (("min", ">="), ("max", "<=")) if name in notes]
    if field.kind == "enum":
        enum = schema.enums[field.type_name]
        c_type = f"enum {enum.name}"
        if "known" in notes:
            conditions.append(f"({' || '.join(f'$ == {number}' for number in enum.values.values())})")
    c_type = notes.get("convert", notes.get("type", [c_type]))[0]
    wire_type = f"WIRE_{encoding.upper()}"
    number, decoded = "(uint64_t)$", f"({c_type})wire_get_number(r, {wire_type}, {largest})"
    if "convert" in notes:
        number = f"{notes['convert'][1]}_to_wire($)"
        decoded = f"{notes['convert'][1]}_from_wire((uint32_t)wire_get_number(r, {wire_type}, {largest}))"
    return Value(f"{c_type} $", "$ != 0", f"wire_put_number(w, {field.number}, {wire_type}, {number});", f"$ = {decoded};",
                 valid=" && ".join(conditions), wire_type=wire_type, number=number)


def bytes_value(field: Field) -> Value:
    notes, number = field.notes, field.number
    if "codec" in notes:
        c_type, codec = notes["codec"]
        return Value(f"{c_type}$", "$ != NULL", f"wire_append_encoded(out, {number}, {codec}_encode, $);",
                     f"{codec}_free($); $ = NULL; "
                     f"if (wire_get_bytes(r, SIZE_MAX).size > 0) {{ wire_fail(r, {codec}_decode(r->bytes, &$)); }}",
                     free=f"{codec}_free($); $ = NULL;", is_appended=True)
    if "owned" in notes:
        return Value("struct buf $", "$.size > 0", f"wire_put_bytes(w, {number}, buf_view(&$));",
                     "buf_clear(&$); buf_append_bytes(&$, wire_get_bytes(r, SIZE_MAX));", free="buf_deinit(&$);")
    if "copy" in notes:
        return Value(f"uint16_t $_size; uint8_t $[{notes['copy'][0]}]", "$_size > 0",
                     f"ASSERT($_size <= sizeof($)); wire_put_bytes(w, {number}, bytes_of($, $_size));",
                     "$_size = (uint16_t)wire_get_copy(r, $, sizeof($));")
    for note, kind in TEXTS.items():
        if note in notes:
            (capacity,) = notes[note] or ["ADDRESS_BYTES_MAX"]
            return Value(f"char $[{capacity}]", "$[0] != 0", f"wire_put_text(w, {number}, {kind}, $, sizeof($));",
                         f"wire_get_text(r, {kind}, $, sizeof($));", valid="$[0] != 0" if "required" in notes else "")
    return Value("struct bytes $", "$.size > 0", f"wire_put_bytes(w, {number}, $);",
                 f"$ = wire_get_bytes(r, {notes.get('max', ['SIZE_MAX'])[0]});", valid="$.size > 0" if "required" in notes else "")


def owns_memory(schema: Schema, type_name: str) -> bool:
    return any(field.notes.keys() & {"array", "list"} or value_of(schema, field).free for field in schema.messages[type_name].fields)


def message_value(schema: Schema, field: Field) -> Value:
    message = schema.messages[field.type_name]
    if any("codec" in inner.notes for inner in message.fields):
        raise SchemaError(f"{field.name}: a message with a @codec field cannot be part of another")
    name = message.name
    is_set = "true" if "always" in message.notes else f"size_{name}(&$) > 0"
    if "if" in message.notes:
        is_set = f"$.{message.notes['if'][0]} != 0"
    return Value(f"struct {name} $", is_set, f"WIRE_PUT_MESSAGE(w, {field.number}, {name}, &$);",
                 f"wire_fail(r, merge_{name}(wire_get_bytes(r, SIZE_MAX), &$));",
                 free=f"{name}_deinit(&$);" if owns_memory(schema, field.type_name) else "")


def value_of(schema: Schema, field: Field) -> Value:
    if field.kind in NUMBERS:
        return number_value(schema, field)
    if field.kind == "double":
        return Value("double $", "$ != 0", f"wire_put_double(w, {field.number}, $);", "$ = wire_get_double(r);")
    if field.kind in {"bytes", "string"} or field.notes.keys() & {"raw", "codec"}:
        return bytes_value(field)
    if field.kind == "message":
        return message_value(schema, field)
    raise SchemaError(f"{field.name}: the type {field.kind} is not supported")
