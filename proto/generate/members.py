"""What a field adds to its message's struct and functions. In the generated code, `m` points to the message."""
import re
from dataclasses import dataclass
from dataclasses import field as default

from schema import ARRAY_NOTES, Field, Message, Schema, SchemaError
from values import Value, value_of


@dataclass
class Member:
    field: Field
    get: str = ""  # for each occurrence of the field
    put: str = ""
    append: str = ""
    check: str = ""  # after the last field
    free: str = ""
    declarations: list[str] = default(default_factory=list)
    functions: dict[str, str] = default(default_factory=dict)  # bodies by prototype


def expand(code: str, value: str) -> str:
    return code.replace("$", value)


def check_of(field: Field, value: Value, place: str) -> str:
    error = "ERR_INVALID" if "invalid" in field.notes else "ERR_PROTOCOL"
    return f"wire_fail(r, {expand(value.valid, place)} ? 0 : {error});" if value.valid else ""


def field_constant(message: Message, field: Field) -> str:
    return f"{message.name}_{field.name}_field".upper()


def single(message: Message, field: Field, value: Value, name: str, scope: str) -> Member:
    place = scope + name
    member = Member(field, get=expand(value.get, place), check=check_of(field, value, place), free=expand(value.free, place),
                    declarations=[expand(value.declaration, name)])
    is_set = expand(value.is_set, place)
    if field.oneof:
        if value.free or value.valid:
            raise SchemaError(f"{field.name}: a member of a oneof can neither own memory nor have a condition")
        case, constant = f"{scope}{field.oneof}_case", field_constant(message, field)
        is_set = f"{case} == {constant}"
        member.get = f"if (!({is_set})) {{ memset(&{place}, 0, sizeof({place})); {case} = {constant}; }} {member.get}"
    elif field.optional or "has" in field.notes:
        is_set = f"{scope}has_{name}"
        member.declarations.insert(0, f"bool has_{name}")
        member.get += f" {is_set} = true;"
    put = f"if ({is_set}) {{ {expand(value.put, place)} }}"
    member.put, member.append = ("", put) if value.is_appended else (put, "")
    return member


def array(field: Field, value: Value, name: str, scope: str) -> Member:
    (form,) = field.notes.keys() & ARRAY_NOTES
    limit, *rest = field.notes[form]
    count_name = rest[0] if rest else re.sub("(?<=ss)es$|s$", "", name) + "_count"
    items, count = scope + name, scope + count_name
    member = Member(field, declarations=[f"uint32_t {count_name}", expand(value.declaration, f"*{name}" if form == "array" else f"{name}[{limit}]")])
    if form == "list":
        items, count = f"{scope}{name}.items", f"{scope}{name}.count"
        member.declarations = [f"struct {'msg_numbers' if value.number else 'msg_views'} {name}"]
    taken = count
    if form == "fixed":
        count, taken = limit, f"taken_{name}"
        del member.declarations[0]

    grow = ""
    if form in {"array", "list"}:
        grow = f"{items} = wire_array_add({items}, {count}, sizeof(*{items}));"
        member.free = f"free({items}); {items} = NULL; {count} = 0;"
    if value.free:
        member.free = f"for (uint32_t i = 0; i < {count}; i++) {{ {expand(value.free, f'{items}[i]')} }} {member.free}"
    item = f"{items}[i]"
    member.get = (f"if ({taken} == {limit}) {{ wire_fail(r, ERR_TOO_LARGE); break; }} {grow} uint32_t i = {taken}++; "
                  f"{expand(value.get, item)} {check_of(field, value, item)}")
    loop = f"for (uint32_t i = 0; i < {count}; i++)"
    member.put = f"ASSERT({count} <= {limit}); {loop} {{ {expand(value.put, item)} }}"
    if value.number:
        number = f"{value.wire_type}, {expand(value.number, item)}"
        member.get = f"for (struct bytes rest = {{}}; wire_next_number(r, {value.wire_type}, &rest);) {{ {member.get} }}"
        member.put = (f"if ({count} > 0) {{ ASSERT({count} <= {limit}); struct wire_writer packed = {{}}; "
                      f"{loop} {{ wire_write_number(&packed, {number}); }} wire_put_length(w, {field.number}, packed.size); "
                      f"{loop} {{ wire_write_number(w, {number}); }} }}")
    return member


def sequence(message: Message, field: Field, value: Value) -> Member:
    """A repeated field without a limit is never stored: its elements are appended and visited one at a time."""
    if value.free:
        raise SchemaError(f"{field.name}: its elements own memory, so it needs @array")
    element = expand(value.declaration, "const *element")
    get = f"{expand(value.declaration, 'element')} = {{}}; {expand(value.get, 'element')} {check_of(field, value, 'element')}"
    get += " wire_fail(r, r->error == 0 ? visit(context, &element) : 0);"
    if value.number:
        get = f"for (struct bytes rest = {{}}; wire_next_number(r, {value.wire_type}, &rest);) {{ {get} }}"
    return Member(field, functions={
        f"void {message.name}_add_{field.name}({element}, struct buf *out)": f"WIRE_APPEND(out, {expand(value.put, '(*element)')});",
        f"[[nodiscard]] int {message.name}_each_{field.name}(struct bytes input, int (*visit)(void *context, {element}), void *context)":
            f"WIRE_READER(r, input); while (wire_next(r)) {{ if (r->field == {field.number}) {{ {get} }} }} return r->error;"})


def member_of(schema: Schema, message: Message, field: Field) -> Member:
    value = value_of(schema, field)
    name = field.notes.get("as", [field.name])[0]
    scope = f"m->{message.notes['nest'][1]}." if "nest" in message.notes and field.name != "header" else "m->"
    if not field.repeated:
        member = single(message, field, value, name, scope)
    elif field.notes.keys() & ARRAY_NOTES:
        member = array(field, value, name, scope)
    else:
        member = sequence(message, field, value)
    if "." in name:  # it is inside a @member
        member.declarations = []
    return member
