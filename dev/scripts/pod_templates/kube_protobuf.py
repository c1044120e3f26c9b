"""Encodes an object in Kubernetes' protobuf, with the field numbers of api/table/schema.txt.

Messages are strings with one character for each byte, so that placeholders pass through them.
"""

import json
from pathlib import Path
from typing import Any

Json = dict[str, Any]
SCHEMA = Path(__file__).resolve().parents[3] / "api/table/schema.txt"
INTEGERS = {"bool", "int32", "int64"}


def read_schema() -> tuple[dict[str, list[tuple[int, str, str]]], dict[str, str]]:
    """The number, name and type of each struct's fields, and the type that each alias stands for."""
    structs: dict[str, list[tuple[int, str, str]]] = {}
    aliases, package, current = {}, "", ""

    def qualified(kind: str) -> str:
        name = kind.removeprefix("*").removeprefix("[]").removeprefix("map[string]")
        return kind.removesuffix(name) + f"{package}.{name}" if name[0].isupper() else kind

    for line in SCHEMA.read_text().splitlines():
        match line.split():
            case [name, kind, number, *_] if line.startswith(" ") and number.isdigit():
                structs[current].append((int(number), name, qualified(kind)))
            case _ if line.startswith(" "):
                pass
            case ["package", name, *_]:
                package = name
            case ["type", name, "=", kind, *_]:
                aliases[f"{package}.{name}"] = qualified(kind)
            case ["type", name, *_]:
                current = f"{package}.{name}"
                structs[current] = []
    return structs, aliases


STRUCTS, ALIASES = read_schema()


def varint(number: int) -> str:
    return chr(number) if number < 0x80 else chr(number & 0x7F | 0x80) + varint(number >> 7)


def field(number: int, value: int | str) -> str:
    if isinstance(value, int):
        return varint(number << 3) + varint(value)
    return varint(number << 3 | 2) + varint(len(value)) + value


def typed_field(number: int, kind: str, value: Any) -> str:
    """As in Go's generated code, an absent field is written as its zero value unless it is a pointer."""
    kind = ALIASES.get(kind, kind)
    if kind.startswith("*"):
        return "" if value is None else typed_field(number, kind[1:], value)
    if kind.startswith("[]"):
        return "".join(typed_field(number, kind[2:], item) for item in value or [])
    if kind.startswith("map[string]"):
        item_kind, entries = kind.removeprefix("map[string]"), sorted((value or {}).items())
        return "".join(field(number, field(1, key) + typed_field(2, item_kind, item)) for key, item in entries)
    if kind in INTEGERS:
        return field(number, int(value or 0))
    return field(number, value or "" if kind == "string" else message(kind, value))


def message(kind: str, value: Any) -> str:
    match kind.rpartition(".")[2]:
        case "Time":
            return varint(1 << 3) + value + field(2, 0) if value else ""
        case "Quantity":
            return field(1, value or "0")
        case "IntOrString":
            is_name = isinstance(value, str)
            return field(1, int(is_name)) + field(2, 0 if is_name else value) + field(3, value if is_name else "")
        case "FieldsV1":
            return field(1, compact_json(value))
    value = value or {}
    if unknown := set(value) - field_names(kind):
        raise ValueError(f"{kind} has no fields {unknown}")
    encoded = ""
    for number, name, field_kind in sorted(STRUCTS[kind]):
        is_embedded = name == "."
        item = {key: value[key] for key in field_names(field_kind) & set(value)} if is_embedded else value.get(name)
        encoded += typed_field(number, field_kind, item)
    return encoded


def field_names(kind: str) -> set[str]:
    return {each for _, name, inner in STRUCTS[kind] for each in (field_names(inner) if name == "." else [name])}


def compact_json(value: Json) -> str:
    return json.dumps(value, ensure_ascii=False, separators=(",", ":"), sort_keys=True)


def stored_pod(pod: Json) -> str:
    """A pod in the envelope in which kube-apiserver stores it."""
    type_meta = field(1, "v1") + field(2, "Pod")
    return (
        "k8s\0" + field(1, type_meta) + field(2, message("io.k8s.api.core.v1.Pod", pod)) + field(3, "") + field(4, "")
    )
