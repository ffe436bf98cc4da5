"""One member: a host, a disk, and at times a process. It records what the process reports."""

import asyncio
import contextlib
import os
import random
import signal
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from interbot import Error, StoppedError, TimeoutError
from interbot._client import establish
from interbot._connection import Connection
from interbot._transport import MAX_LINE_LENGTH, Transport

from . import linux
from .disk import Disk
from .history import History, Record, digest
from .network import Switch

PORT = 7700
NAMESPACE = TOPIC = COMMAND = "chaos"
# The kinds of error after which a request has certainly had no effect.
DEFINITE_ERRORS = {"busy", "not_a_member", "not_found", "permission_denied", "unknown_command"}
FAILED_JOIN_PHASES = {"invalid_invitation", "ledger_mismatch", "rejected", "revoked"}


@dataclass
class Environment:
    """What all bots of a run share."""

    program: Path
    directory: Path
    shim: Path
    switch: Switch
    history: History
    rng: random.Random


class Bot:
    def __init__(self, environment: Environment, name: str) -> None:
        self.name, self.id = name, ""
        self.host = environment.switch.add_host()
        self.disk = Disk(environment.directory / name, environment.shim)
        self.data_dir = self.disk.path / "bot"
        self.state_dir = self.data_dir / "state"
        self.log_path = environment.directory / name / "stderr"
        self.usual_sync_delay = environment.rng.choice([0, 0.002])
        self.disk.set_sync_delay(self.usual_sync_delay)
        # Whether a fault is in progress that may end the process.
        self.may_exit = False
        # `interbot join` exits in that case.
        self.has_failed_to_join = False
        self._environment, self._history = environment, environment.history
        self._connection: Connection | None = None
        self._voted_on: set[str] = set()

    @property
    def is_up(self) -> bool:
        return self._connection is not None and self._connection.is_open

    async def start(self, *verb: str) -> None:
        """Starts the program, by default with `run`. Raises the error that it reports."""

        def prepare_child() -> None:
            linux.die_with_parent()
            linux.enter_network_namespace(self.host.namespace)

        options = ["--rpc", f"--data-dir={self.data_dir}", f"--name={self.name}"]
        options += [f"--listen=0.0.0.0:{PORT}", f"--advertise={self.host.address}:{PORT}"]
        with open(self.log_path, "ab") as log:
            process = await asyncio.create_subprocess_exec(
                self._environment.program,
                *(verb or ["run"]),
                *options,
                stdin=asyncio.subprocess.PIPE,
                stdout=asyncio.subprocess.PIPE,
                stderr=log,
                env=os.environ | self.disk.environment,
                limit=MAX_LINE_LENGTH,
                preexec_fn=prepare_child,
            )
        assert process.stdin and process.stdout

        async def finish() -> Error:
            return StoppedError(f"exit status {await process.wait()}")

        transport = Transport(process.stdout, process.stdin, finish, process)
        connection, self.id = await establish(transport)
        self._connection, self._voted_on = connection, set()
        self._record("up", id=self.id)
        connection.closed.add_done_callback(lambda _: self._on_exit(connection, process))
        for method, params in [
            ("events", {}),
            ("subscribe", {"topic": TOPIC}),
            ("watch", {"namespace": NAMESPACE}),
            ("register_command", {"name": COMMAND}),
        ]:
            connection.send(method, params, lambda event, _: self._on_event(connection, event))

    def send_signal(self, number: signal.Signals) -> None:
        if self._connection and self._connection.pid and self.is_up:
            with contextlib.suppress(ProcessLookupError):
                os.kill(self._connection.pid, number)

    async def stop(self, number: signal.Signals = signal.SIGKILL) -> None:
        self.send_signal(number)
        if self._connection:
            await self._connection.closed

    async def request(self, method: str, timeout: float = 120, **params: Any) -> Any:
        if not self._connection:
            raise StoppedError("the bot was never started")
        try:
            return await asyncio.wait_for(self._connection.send(method, params)[1], timeout)
        except asyncio.TimeoutError as error:
            raise TimeoutError(f"`{method}`: {error or 'no response'}") from None

    async def perform(self, method: str, params: dict[str, Any], **fields: Any) -> Record:
        """Sends a request and records it. Its outcome is `ok`, `failed` or `unknown`."""
        record = self._record(method, outcome="unknown", **fields)
        try:
            record.update(result=await self.request(method, **params), outcome="ok")
        except Error as error:
            record["error"] = f"{error.kind}: {error.message}"
            if error.kind in DEFINITE_ERRORS:
                record["outcome"] = "failed"
        record["end"] = self._history.now()
        return record

    async def read(self, key: str) -> list[Any] | None:
        entry = await self.request("get", namespace=NAMESPACE, key=key)
        return digest(entry and entry["value"])

    async def vote_for_open_proposals(self) -> None:
        for proposal in await self.request("proposals"):
            if proposal["own_vote"] is None and proposal["id"] not in self._voted_on:
                await self.request("vote", proposal=proposal["id"], choice="yes")
                self._voted_on.add(proposal["id"])

    def _record(self, kind: str, /, **fields: Any) -> Record:
        return self._history.add(kind, bot=self.name, **fields)

    def _on_exit(self, connection: Connection, process: asyncio.subprocess.Process) -> None:
        if not connection.closed.cancelled():
            error = str(connection.closed.result())
            is_expected = self.may_exit or self.has_failed_to_join
            self._record("down", is_expected=is_expected, status=process.returncode, error=error)

    def _on_event(self, connection: Connection, event: dict[str, Any]) -> None:
        match event:
            case {"type": "invocation", "id": id, "arguments": tag}:
                self._record("ran", tag=tag)
                response = {"invocation": id, "result": [self.name, tag]}
                delay = self._environment.rng.choice([0, 0, 0.2, 3])
                asyncio.get_running_loop().call_later(delay, connection.send, "respond", response)
            case {"type": "post", "from": {"id": author}, "body": body}:
                self._record("delivered", tag=body.partition("|")[0], author=author)
            case {"type": "post_gap", "count": count}:
                self._record("gap", count=count)
            case {"type": "changed", "key": key}:
                self._record("changed", key=key)
            case {"type": "decided", "proposal": {"number": number, "outcome": outcome}}:
                self._record("decided", number=number, outcome=outcome)
            case {"type": "join_progress", "phase": phase} if phase in FAILED_JOIN_PHASES:
                self._record("application_failed", phase=phase)
                self.has_failed_to_join = True
            case {"type": "warning", "kind": kind, "message": message}:
                self._record("warning", warning=kind, message=message)
