"""A small disk for each bot that can be slow, full, failing or without power. See shim.c."""

import contextlib
import enum
import mmap
import random
import shutil
import struct
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from . import linux

DISK_SIZE = 128 << 20
SECTOR_SIZE = 512
CONTROL_FIELD = struct.Struct("q")
UNDO_RECORD = struct.Struct("4q")


class SyncMode(enum.IntEnum):
    SUCCEEDS = 0
    FAILS = 1
    KILLS = 2


class UnsyncedWrite(NamedTuple):
    offset: int
    length: int
    previous_file_size: int
    previous_content: bytes


def build_shim(directory: Path) -> Path:
    library = directory / "shim.so"
    source = Path(__file__).with_name("shim.c")
    subprocess.run(["cc", "-O1", "-Wall", "-shared", "-fPIC", "-o", library, source], check=True)
    return library


class Disk:
    """A tmpfs at `path`, which is subject to faults in processes that preload the shim and have
    `environment`."""

    def __init__(self, directory: Path) -> None:
        self.path, self._state = directory / "disk", directory / "shim"
        self.path.mkdir(parents=True)
        self._state.mkdir()
        linux.mount_tmpfs(self.path, DISK_SIZE)
        with open(self._state / "control", "w+b") as file:
            file.truncate(2 * CONTROL_FIELD.size)
            self._control = mmap.mmap(file.fileno(), 0)
        self.environment = {"SHIM_DISK": str(self.path), "SHIM_STATE": str(self._state)}

    def used_bytes(self) -> int:
        return shutil.disk_usage(self.path).used

    def contains(self, text: str) -> bool:
        files = (path for path in self.path.rglob("*") if path.is_file())
        return any(text.encode() in path.read_bytes() for path in files)

    def set_sync_delay(self, seconds: float) -> None:
        CONTROL_FIELD.pack_into(self._control, 0, round(seconds * 1e6))

    def set_sync_mode(self, mode: SyncMode) -> None:
        CONTROL_FIELD.pack_into(self._control, CONTROL_FIELD.size, mode)

    @contextlib.contextmanager
    def full(self) -> Iterator[None]:
        """Occupies all free space for the duration of the block."""
        ballast = self.path / "ballast"
        with open(ballast, "wb", buffering=0) as file, contextlib.suppress(OSError):
            while True:
                file.write(bytes(1 << 20))
        try:
            yield
        finally:
            ballast.unlink()

    def lose_unsynced_writes(self, rng: random.Random) -> int:
        """Reverts a random subset of the unsynced sectors, and returns their number."""
        lost = 0
        for path in sorted(self.path.rglob("*")):
            log = self._state / f"{path.stat().st_ino}.undo"
            if path.is_file() and log.exists():
                lost += _revert_sectors(path, list(_parse_undo_log(log.read_bytes())), rng)
                log.unlink()
        return lost


def flip_bit(path: Path, rng: random.Random) -> None:
    """Inverts one bit in a sector that holds data."""
    content = bytearray(path.read_bytes())
    starts = range(0, len(content) - SECTOR_SIZE + 1, SECTOR_SIZE)
    used = [start for start in starts if any(content[start : start + SECTOR_SIZE])]
    content[rng.choice(used) + rng.randrange(SECTOR_SIZE)] ^= 1 << rng.randrange(8)
    with open(path, "r+b") as file:
        file.write(content)


def _parse_undo_log(log: bytes) -> Iterator[UnsyncedWrite]:
    position = 0
    while position + UNDO_RECORD.size <= len(log):
        offset, length, file_size, saved = UNDO_RECORD.unpack_from(log, position)
        position += UNDO_RECORD.size + saved
        # If the kill interrupted the record, the write that it describes never began.
        if position <= len(log):
            yield UnsyncedWrite(offset, length, file_size, log[position - saved : position])


def _revert_sectors(path: Path, writes: list[UnsyncedWrite], rng: random.Random) -> int:
    if not writes:
        return 0
    synced = bytearray(path.read_bytes())
    size, synced_size = len(synced), min(len(synced), writes[0].previous_file_size)
    sectors: set[int] = set()
    for offset, length, _, previous_content in reversed(writes):
        synced[offset : offset + len(previous_content)] = previous_content
        sectors.update(range(offset - offset % SECTOR_SIZE, offset + length, SECTOR_SIZE))
    synced[synced_size:] = bytes(size - synced_size)

    survival_rate = rng.choice([0, 0.5, 0.9])
    lost = [start for start in sorted(sectors) if rng.random() >= survival_rate]
    with open(path, "r+b") as file:
        for start in lost:
            file.seek(start)
            file.write(synced[start : start + SECTOR_SIZE])
        file.truncate(rng.choice([synced_size, size, rng.randint(synced_size, size)]))
    return len(lost)
