"""The CPU time of a command with every process that it starts.

`wait4` misses the processes that nobody waits for: those that end with their PID namespace, and daemons. A cgroup misses
containers, which move to cgroups of their own. A counter of perf_event_open(2) is inherited by all of them.
"""

import ctypes
import os
import platform
import struct
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import TypeVar

Started = TypeVar("Started")

PERF_EVENT_OPEN = {"x86_64": 298, "aarch64": 241}
TYPE_SOFTWARE, TASK_CLOCK = 1, 1
ATTRIBUTES_BYTES = 64
# The task clock counts the time in the kernel even with EXCLUDE_KERNEL, which users other than root have to set.
INHERIT, EXCLUDE_KERNEL = 1 << 1, 1 << 5
CLOSE_ON_EXEC = 8


def open_counter() -> int | None:
    """Counts the calling thread, and whatever it starts from now on. None if the kernel does not allow it."""
    number = PERF_EVENT_OPEN.get(platform.machine())
    if number is None:
        return None
    fields = struct.pack("=IIQ24xQ16x", TYPE_SOFTWARE, ATTRIBUTES_BYTES, TASK_CLOCK, INHERIT | EXCLUDE_KERNEL)
    this_thread, any_cpu, no_group = 0, -1, -1
    rest = [ctypes.c_long(value) for value in (this_thread, any_cpu, no_group, CLOSE_ON_EXEC)]
    descriptor: int = ctypes.CDLL(None).syscall(ctypes.c_long(number), ctypes.create_string_buffer(fields), *rest)
    return descriptor if descriptor >= 0 else None


def is_available() -> bool:
    """Whether this user may count. Debian allows that only to root."""
    meter = Meter()
    meter.start(lambda: None)
    return meter.stop() is not None


class Meter:
    """Measures one command."""

    def __init__(self) -> None:
        self.descriptor: int | None = None

    def start(self, spawn: Callable[[], Started]) -> Started:
        """Calls `spawn` on a thread of its own, so that no other command inherits the counter."""

        def counted() -> Started:
            self.descriptor = open_counter()
            return spawn()

        with ThreadPoolExecutor(1) as thread:
            return thread.submit(counted).result()

    def stop(self) -> float | None:
        """The CPU seconds so far, or None without a counter."""
        if self.descriptor is None:
            return None
        nanoseconds: int = struct.unpack("=Q", os.read(self.descriptor, 8))[0]
        os.close(self.descriptor)
        self.descriptor = None
        return nanoseconds / 1e9
