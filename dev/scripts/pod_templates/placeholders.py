"""Placeholders for all that differs between the pods of a template. bench/src/pods/template.rs documents their fields.

A placeholder is a string of its final length, whose first character is a private-use code point that identifies it.
"""

from enum import IntEnum
from typing import NamedTuple

Format = IntEnum("Format", "HEX NAME OCTET TIME POD_SUFFIX WORKLOAD_SUFFIX", start=0)
Scope = IntEnum("Scope", "POD WORKLOAD NODE NAMESPACE", start=0)
FIRST_CODE_POINT = 0xE000
TIME_VARINT_BYTES = 5


class Placeholder(NamedTuple):
    length: int
    format: Format
    scope: Scope
    id: int


_placeholders: list[Placeholder] = []


def placeholder(length: int, format: Format, scope: Scope, id: int = 0) -> str:
    wanted = Placeholder(length, format, scope, id)
    if wanted not in _placeholders:
        _placeholders.append(wanted)
    return chr(FIRST_CODE_POINT + _placeholders.index(wanted)).ljust(length, "0")


def find(text: str) -> list[tuple[int, Placeholder]]:
    """The placeholders in a string, each with its offset."""
    indexes = enumerate(ord(char) - FIRST_CODE_POINT for char in text)
    return [(offset, _placeholders[index]) for offset, index in indexes if index >= 0]


def digest(scope: Scope, id: int, length: int = 64) -> str:
    return placeholder(length, Format.HEX, scope, id)


def uid(scope: Scope) -> str:
    groups = [digest(scope, 1000 + index, length) for index, length in enumerate([8, 4, 3, 3, 12])]
    return "{}-{}-4{}-a{}-{}".format(*groups)


def octet(scope: Scope, id: int) -> str:
    return placeholder(3, Format.OCTET, scope, 2000 + id)


def time(seconds_after_creation: int) -> str:
    return placeholder(TIME_VARINT_BYTES, Format.TIME, Scope.POD, seconds_after_creation)
