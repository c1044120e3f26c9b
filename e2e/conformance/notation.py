"""How cases are declared, and how they write objects and expectations."""
import collections
import contextlib
import json
import re
import time

import yaml

BOX, BOX2, TOOLS, ENTRYPOINT, MISSING = (f'127.0.0.1:5000/{name}' for name in ('box:1', 'box:2', 'tools:1', 'entrypoint:1', 'missing:1'))
# Seconds that a wait may take, as for a pod's start in the originals.
PATIENCE = 300
Case = collections.namedtuple('Case', 'file entries run pace needs')
CASES = []


def case(file, *entries, pace='parallel', needs=None):
    """Declares a case for entries of the list. An entry is the test of `file` with the shortest name that has these words.

    A `slow` case mostly waits, and starts first. A `serial` one has the cluster to itself.
    """
    return table(file, {entries: ()}, pace=pace, needs=needs)


def table(file, rows, pace='parallel', needs=None):
    """Declares a case for each row, which maps one or more entries to the function's arguments."""
    def declare(function):
        for entries, row in rows.items():
            entries, row = (each if isinstance(each, tuple) else (each,) for each in (entries, row))
            CASES.append(Case(file, entries, lambda t, row=row: function(t, *row), pace, needs))
        return function
    return declare


def merge(base, patch):
    """RFC 7386, but nulls stay."""
    if not isinstance(base, dict) or not isinstance(patch, dict):
        return patch
    return {**base, **{key: merge(base.get(key), value) for key, value in patch.items()}}


def y(text, **values):
    """Reads a YAML flow mapping without its braces. `<name>` is a value, and a key `a.b` at the top is short for `a: {b: …}`."""
    if not isinstance(text, str):
        return text
    values = {'BOX': BOX, 'BOX2': BOX2, 'TOOLS': TOOLS, 'MISSING': MISSING, **values}
    result = {}
    for key, value in yaml.load('{%s}' % re.sub(r'<(\w+)>', lambda name: json.dumps(values[name[1]]), text), yaml.CSafeLoader).items():
        for part in reversed(key.split('.')):
            value = {part: value}
        result = merge(result, value)
    return result


def name_of(item):
    return item.get('metadata', item).get('name') or item.get('type')


def same(actual, expected):
    assert actual == expected, f'expected {expected!r}, got {actual!r}'


def has(text, *expressions):
    for expression in expressions:
        assert re.search(expression, text, re.S | re.M), f'expected /{expression}/ in {text!r}'


def compare(actual, pattern, path):
    if isinstance(actual, list) and isinstance(pattern, (dict, int)):
        actual = {name_of(item): item for item in actual} if isinstance(pattern, dict) else len(actual)
    if isinstance(actual, dict) and isinstance(pattern, dict):
        for key, value in pattern.items():
            compare(actual.get(key), value, f'{path}.{key}')
    elif isinstance(actual, list) and isinstance(pattern, list) and len(actual) == len(pattern):
        for index, pair in enumerate(zip(actual, pattern)):
            compare(*pair, f'{path}[{index}]')
    elif isinstance(actual, str) and isinstance(pattern, str) and pattern.startswith('~'):
        has(actual, pattern[1:])
    else:
        assert actual == pattern or (pattern is None and actual == []), f'{path}: expected {pattern!r}, got {actual!r}'


def expect(actual, pattern, **values):
    """The object must have the pattern's fields. `null` is absence, and a string after `~` is a regular expression.

    A list is compared with a list in full, with a number by its length, and with a mapping by its items' names or types.
    """
    compare(actual, y(pattern, **values), '')
    return actual


class Refusal(AssertionError):
    def __init__(self, code, body):
        super().__init__(f"{code} {body.get('message') if isinstance(body, dict) else body}")
        self.code, self.body = code, body


def refused(code, expression, action):
    try:
        action()
    except Refusal as refusal:
        has(str(refusal), f'^{code} ', expression)
        return refusal.body
    raise AssertionError(f'expected {code} /{expression}/, but it succeeded')


def eventually(check, seconds=None):
    """Repeats a check until its assertions hold, and returns its result."""
    deadline, pause = time.monotonic() + (seconds or PATIENCE), 0.2
    while time.monotonic() < deadline:
        with contextlib.suppress(AssertionError):
            return check()
        time.sleep(pause)
        pause = min(pause * 1.5, 3)
    return check()


def throughout(seconds, check):
    for _ in range(10):
        time.sleep(seconds / 10)
        check()
