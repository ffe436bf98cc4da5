"""The Linux system calls that Python 3.11 does not wrap."""

import contextlib
import ctypes
import os
import re
import signal
from collections.abc import Iterator
from pathlib import Path

CLONE_NEWNS, CLONE_NEWUSER, CLONE_NEWNET = 0x20000, 0x10000000, 0x40000000
MS_REC, MS_PRIVATE, MNT_DETACH = 0x4000, 0x40000, 2
PR_SET_PDEATHSIG = 1

_libc = ctypes.CDLL(None, use_errno=True)


def _check(result: int) -> None:
    if result != 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


def isolate() -> None:
    """Moves this process into private mount and network namespaces. Call it before any thread."""
    uid, gid = os.getuid(), os.getgid()
    if uid != 0:
        _check(_libc.unshare(CLONE_NEWUSER))
        Path("/proc/self/setgroups").write_text("deny")
        Path("/proc/self/uid_map").write_text(f"0 {uid} 1")
        Path("/proc/self/gid_map").write_text(f"0 {gid} 1")
    _check(_libc.unshare(CLONE_NEWNS | CLONE_NEWNET))
    _check(_libc.mount(None, b"/", None, MS_REC | MS_PRIVATE, None))


@contextlib.contextmanager
def new_network_namespace() -> Iterator[int]:
    """Runs the block in a new network namespace, and yields a descriptor that keeps it alive."""
    previous = os.open("/proc/thread-self/ns/net", os.O_RDONLY)
    try:
        _check(_libc.unshare(CLONE_NEWNET))
        yield os.open("/proc/thread-self/ns/net", os.O_RDONLY)
    finally:
        enter_network_namespace(previous)
        os.close(previous)


def enter_network_namespace(descriptor: int) -> None:
    _check(_libc.setns(descriptor, CLONE_NEWNET))


def die_with_parent() -> None:
    _check(_libc.prctl(PR_SET_PDEATHSIG, signal.SIGKILL))


def anonymous_memory(pid: int) -> int:
    """Returns the resident bytes of a process that no file backs, or 0 if it has ended."""
    with contextlib.suppress(OSError):
        if match := re.search(r"RssAnon:\s*(\d+) kB", Path(f"/proc/{pid}/status").read_text()):
            return int(match[1]) << 10
    return 0


def mount_tmpfs(path: Path, size: int | None = None) -> None:
    """Mounts an empty file system of `size` bytes, by default half of the memory."""
    options = f"size={size}".encode() if size else None
    _check(_libc.mount(b"none", bytes(path), b"tmpfs", 0, options))


def unmount(path: Path) -> None:
    """Detaches the file system at `path`, and all that are mounted below it."""
    _check(_libc.umount2(bytes(path), MNT_DETACH))
