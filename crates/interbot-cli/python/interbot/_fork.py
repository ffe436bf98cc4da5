"""Keeps a forked process away from the connections of its parent.

A copy of a connection would keep it open after the parent has ended, and with it the parent's
commands and claims.
"""

import os
import sys
import threading
import weakref
from typing import Protocol


class File(Protocol):
    def fileno(self) -> int: ...


lock = threading.RLock()
"""Delays the forks of other threads. Hold it from the creation of a file until `keep_private`."""

_private_files: weakref.WeakSet[File] = weakref.WeakSet()


def keep_private(file: File) -> None:
    """Disconnects `file` in every process that is forked from now on."""
    with lock:
        _private_files.add(file)


def _after_fork_in_child() -> None:
    lock.release()
    with open(os.devnull, "r+b") as null:
        for file in _private_files:
            try:
                descriptor = file.fileno()
            except ValueError:
                continue  # It is closed.
            # Its owner closes the descriptor later, so the number must not become free.
            if descriptor >= 0:
                os.dup2(null.fileno(), descriptor, inheritable=False)
    _private_files.clear()


if sys.platform != "win32":
    os.register_at_fork(
        before=lock.acquire, after_in_parent=lock.release, after_in_child=_after_fork_in_child
    )
