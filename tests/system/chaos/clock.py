"""A wall clock for each bot that can be wrong, through libfaketime. Monotonic clocks stay right."""

from pathlib import Path


def find_libfaketime() -> Path | None:
    patterns = (f"{directory}/faketime/libfaketimeMT.so.1" for directory in ("lib*", "lib*/*"))
    return next((path for pattern in patterns for path in Path("/usr").glob(pattern)), None)


class Clock:
    """The wall clock of the processes that preload libfaketime and have `environment`."""

    def __init__(self, directory: Path) -> None:
        self._path = directory / "clock"
        self.set_offset(0)
        self.environment = {
            "FAKETIME_TIMESTAMP_FILE": str(self._path),
            "FAKETIME_NO_CACHE": "1",
            "FAKETIME_DONT_FAKE_MONOTONIC": "1",
            "NO_FAKE_STAT": "1",
        }

    def set_offset(self, seconds: int) -> None:
        # The process reads the file at any time, so it must never be incomplete.
        temporary = self._path.with_suffix(".new")
        temporary.write_text(f"{seconds:+}\n")
        temporary.replace(self._path)
