"""The two ways to reach a bot: as a child process, or through its control socket."""

import asyncio
import contextlib
import os
import socket
import subprocess
import sys
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from importlib import metadata
from pathlib import Path
from typing import Protocol

from . import _fork
from .errors import Error, IoError, StoppedError

# asyncio's default of 64 KiB is less than one large value.
MAX_LINE_LENGTH = 256 << 20
# The seconds that a child has to stop after the end of its input, before it is killed.
EXIT_TIMEOUT = 30
# The seconds between the checks whether a child that has closed its output has exited.
EXIT_POLL_INTERVAL = 0.01
# The exit status with which the program asks to be started again, after a migration.
EXIT_RESTART = 75


Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


class Process(Protocol):
    @property
    def pid(self) -> int: ...

    @property
    def returncode(self) -> int | None: ...

    def kill(self) -> None: ...


@dataclass
class Transport:
    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter
    # Releases the transport, and describes its end in case the bot has not.
    finish: Callable[[], Awaitable[Error]]
    process: Process | None = None

    def end_input(self) -> None:
        """Ends the bot's input, even if another process has a copy of the socket."""
        if not self.writer.can_write_eof():
            self.writer.close()
        elif not self.writer.is_closing():
            with contextlib.suppress(OSError):
                self.writer.write_eof()

    def kill(self) -> None:
        """Ends the transport without waiting for the bot."""
        if not self.writer.is_closing():
            self.writer.transport.abort()
        if self.process:
            with contextlib.suppress(ProcessLookupError):
                self.process.kill()

    @property
    def is_stop_final(self) -> bool:
        """Whether an orderly stop of the bot is meant to last. Valid after `finish`.

        A bot behind a socket may be restarted by its service manager.
        """
        return self.process is not None and self.process.returncode != EXIT_RESTART


def program() -> Path:
    """Returns the path of the `interbot` program that this package contains.

    The environment variable `INTERBOT_PROGRAM` overrides it with a path or a command's name.
    Otherwise `PATH` is not searched, because a program from another release may not match the
    package.
    """
    if override := os.environ.get("INTERBOT_PROGRAM"):
        # `Path` drops a leading `./`, and the rest would then be looked up as a command.
        return Path(override).absolute() if os.path.dirname(override) else Path(override)
    with contextlib.suppress(metadata.PackageNotFoundError):
        for file in metadata.files("interbot") or []:
            if file.name in ("interbot", "interbot.exe"):
                return Path(str(file.locate())).resolve()
    raise IoError(
        "this installation of the package does not contain the interbot program",
        "install the package with pip, or set INTERBOT_PROGRAM",
    )


async def spawn(arguments: list[str], secrets: dict[str, str]) -> Transport:
    """Starts the program, which stops when its input or this process ends.

    `secrets` are environment variables, which unlike arguments are not visible to other users.
    """
    path = program()
    try:
        return await _start_child([str(path), *arguments], os.environ | secrets)
    except OSError as error:
        raise IoError(f"cannot start {path}: {error}") from error


def _child_transport(
    streams: Streams, process: Process, poll: Callable[[], int | None]
) -> Transport:
    async def finish() -> Error:
        deadline = time.monotonic() + EXIT_TIMEOUT
        # Waiting on a thread would fail in an `atexit` function, where no thread can start.
        while (status := poll()) is None:
            if time.monotonic() > deadline:
                transport.kill()
            await asyncio.sleep(EXIT_POLL_INTERVAL)
        return StoppedError(f"the interbot program has exited with status {status}")

    transport = Transport(*streams, finish, process)
    return transport


async def dial(data_dir: Path) -> Transport:
    """Connects to the control socket of a running bot."""
    try:
        reader, writer = await _open_control_socket(data_dir)
    except (FileNotFoundError, ConnectionRefusedError) as error:
        hint = (
            "start the application or service that runs it; only if it ran on its own, use "
            "`interbot run` or `interbot.open`"
        )
        raise StoppedError(f"no bot is running in {data_dir}", hint) from error
    except OSError as error:
        raise IoError(f"cannot connect to the bot in {data_dir}: {error}") from error

    async def finish() -> Error:
        writer.close()
        return StoppedError("the connection to the bot was lost")

    return Transport(reader, writer, finish)


if sys.platform == "win32":

    async def _start_child(command: list[str], environment: dict[str, str]) -> Transport:
        process = await asyncio.create_subprocess_exec(
            *command,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            env=environment,
            limit=MAX_LINE_LENGTH,
        )
        assert process.stdin and process.stdout
        streams = process.stdout, process.stdin
        return _child_transport(streams, process, lambda: process.returncode)

    async def _open_control_socket(data_dir: Path) -> Streams:
        loop, reader = asyncio.get_running_loop(), asyncio.StreamReader(MAX_LINE_LENGTH)
        assert isinstance(loop, asyncio.ProactorEventLoop)
        name = (data_dir / "control.pipe").read_text()
        transport, protocol = await loop.create_pipe_connection(
            lambda: asyncio.StreamReaderProtocol(reader), name
        )
        return reader, asyncio.StreamWriter(transport, protocol, reader, loop)

else:

    async def _start_child(command: list[str], environment: dict[str, str]) -> Transport:
        # asyncio's own subprocesses would let other tasks fork before the files are registered.
        with _fork.lock:
            # Unlike a pipe, a socket can be shut down for all processes that have a copy of it.
            ours, theirs = socket.socketpair()
            with theirs, contextlib.ExitStack() as on_failure:
                on_failure.enter_context(ours)
                # After `socket.setdefaulttimeout`, new sockets are non-blocking, also in the child.
                theirs.setblocking(True)
                process = subprocess.Popen(
                    command,
                    stdin=theirs.fileno(),
                    stdout=subprocess.PIPE,
                    env=environment,
                    # The terminal then neither suspends nor kills the bot.
                    start_new_session=True,
                )
                on_failure.pop_all()
            assert process.stdout
            _fork.keep_private(ours)
            _fork.keep_private(process.stdout)
        loop, reader = asyncio.get_running_loop(), asyncio.StreamReader(MAX_LINE_LENGTH)
        try:
            protocol = asyncio.StreamReaderProtocol(reader)
            await loop.connect_read_pipe(lambda: protocol, process.stdout)
            _, writer = await asyncio.open_unix_connection(sock=ours)
        except BaseException:
            ours.close()
            process.kill()
            process.wait()
            raise
        return _child_transport((reader, writer), process, process.poll)

    async def _open_control_socket(data_dir: Path) -> Streams:
        with contextlib.ExitStack() as cleanup, contextlib.ExitStack() as on_failure:
            directory = os.open(data_dir, os.O_RDONLY)
            cleanup.callback(os.close, directory)
            # A socket address has room for only about 100 bytes.
            if sys.platform == "linux" and len(bytes(data_dir)) > 80:
                data_dir = Path(f"/proc/self/fd/{directory}")
            with _fork.lock:
                client = on_failure.enter_context(socket.socket(socket.AF_UNIX))
                _fork.keep_private(client)
            client.setblocking(False)
            await asyncio.get_running_loop().sock_connect(client, str(data_dir / "control.sock"))
            streams = await asyncio.open_unix_connection(sock=client, limit=MAX_LINE_LENGTH)
            on_failure.pop_all()
            return streams
