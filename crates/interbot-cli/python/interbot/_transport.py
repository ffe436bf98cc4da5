"""The two ways to reach a bot: as a child process, or through its control socket."""

import asyncio
import contextlib
import os
import sys
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from importlib import metadata
from pathlib import Path

from .errors import Error, IoError, StoppedError

# asyncio's default of 64 KiB is less than one large value.
MAX_LINE_LENGTH = 256 << 20
# The seconds that a child has to stop after the end of its input, before it is killed.
EXIT_TIMEOUT = 30
# The exit status with which the program asks to be started again, after a migration.
EXIT_RESTART = 75


@dataclass
class Transport:
    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter
    # Releases the transport, and describes its end in case the bot has not.
    finish: Callable[[], Awaitable[Error]]
    process: asyncio.subprocess.Process | None = None

    @property
    def is_stop_final(self) -> bool:
        """Whether an orderly stop of the bot is meant to last. Valid after `finish`.

        A bot behind a socket may be restarted by its service manager.
        """
        return self.process is not None and self.process.returncode != EXIT_RESTART


def program() -> Path:
    """Returns the path of the `interbot` program that this package contains.

    The environment variable `INTERBOT_PROGRAM` overrides it. `PATH` is not searched, because a
    program from another release may not match the package.
    """
    if override := os.environ.get("INTERBOT_PROGRAM"):
        return Path(override)
    with contextlib.suppress(metadata.PackageNotFoundError):
        for file in metadata.files("interbot") or []:
            if file.name in ("interbot", "interbot.exe"):
                return Path(str(file.locate())).resolve()
    raise IoError(
        "this installation of the package does not contain the interbot program",
        "install the package with pip, or set INTERBOT_PROGRAM",
    )


async def spawn(arguments: list[str], secrets: dict[str, str]) -> Transport:
    """Starts the program. It stops when its input ends, so it cannot outlive this process.

    `secrets` are environment variables, which unlike arguments are not visible to other users.
    """
    path = program()
    try:
        process = await asyncio.create_subprocess_exec(
            path,
            *arguments,
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.PIPE,
            env=os.environ | secrets,
            limit=MAX_LINE_LENGTH,
            # Ctrl-C then reaches only this process, which can still use the bot to clean up.
            start_new_session=True,
        )
    except OSError as error:
        raise IoError(f"cannot start {path}: {error}") from error
    assert process.stdin and process.stdout
    stdin = process.stdin

    async def finish() -> Error:
        stdin.close()
        try:
            await asyncio.wait_for(process.wait(), EXIT_TIMEOUT)
        except asyncio.TimeoutError:
            process.kill()
        return StoppedError(f"the interbot program has exited with status {await process.wait()}")

    return Transport(process.stdout, stdin, finish, process)


async def dial(data_dir: Path) -> Transport:
    """Connects to the control socket of a running bot."""
    try:
        reader, writer = await _open_control_socket(data_dir)
    except (FileNotFoundError, ConnectionRefusedError) as error:
        hint = "start it with `interbot run`, or use `interbot.open`"
        raise StoppedError(f"no bot is running in {data_dir}", hint) from error
    except OSError as error:
        raise IoError(f"cannot connect to the bot in {data_dir}: {error}") from error

    async def finish() -> Error:
        writer.close()
        return StoppedError("the connection to the bot was lost")

    return Transport(reader, writer, finish)


if sys.platform == "win32":

    async def _open_control_socket(
        data_dir: Path,
    ) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        loop, reader = asyncio.get_running_loop(), asyncio.StreamReader(MAX_LINE_LENGTH)
        assert isinstance(loop, asyncio.ProactorEventLoop)
        name = (data_dir / "control.pipe").read_text()
        transport, protocol = await loop.create_pipe_connection(
            lambda: asyncio.StreamReaderProtocol(reader), name
        )
        return reader, asyncio.StreamWriter(transport, protocol, reader, loop)

else:

    async def _open_control_socket(
        data_dir: Path,
    ) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        directory = os.open(data_dir, os.O_RDONLY)
        try:
            # A socket address has room for only about 100 bytes.
            if sys.platform == "linux" and len(bytes(data_dir)) > 80:
                data_dir = Path(f"/proc/self/fd/{directory}")
            path = str(data_dir / "control.sock")
            return await asyncio.open_unix_connection(path, limit=MAX_LINE_LENGTH)
        finally:
            os.close(directory)
