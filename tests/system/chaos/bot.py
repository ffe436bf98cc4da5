"""One member: a host, a disk, a clock, and at times a process, whose reports it records."""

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
from .clock import Clock, find_libfaketime
from .disk import Disk
from .history import History, Record, digest
from .network import Switch

PORT = 7700
NAMESPACE = TOPIC = COMMAND = "chaos"
COUNTER = {"namespace": NAMESPACE, "key": "total"}
# The kinds of error after which a request has certainly had no effect.
DEFINITE_ERRORS = {
    "busy",
    "invalid_argument",
    "not_a_member",
    "not_found",
    "permission_denied",
    "quota_exceeded",
    "unknown_command",
}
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
    def __init__(self, environment: Environment, name: str, role: str) -> None:
        """`role` is that of an invitation, or `copy` for a second process with a member's key."""
        self.name, self.role, self.id = name, role, ""
        self.host = environment.switch.add_host()
        self.disk = Disk(environment.directory / name)
        self.clock = Clock(environment.directory / name)
        self.data_dir = self.disk.path / "bot"
        self.state_dir = self.data_dir / "state"
        self.log_path = environment.directory / name / "stderr"
        self.usual_sync_delay = environment.rng.choice([0, 0.002])
        self.disk.set_sync_delay(self.usual_sync_delay)
        # Whether a fault is in progress on this bot, and whether that may end the process.
        self.is_victim = self.may_exit = False
        # `interbot join` exits in that case.
        self.has_failed_to_join = False
        self._environment, self._history = environment, environment.history
        self._connection: Connection | None = None
        self._voted_on: set[str] = set()
        self._tasks: set[asyncio.Task[Any]] = set()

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
        preload = {"LD_PRELOAD": f"{self._environment.shim} {find_libfaketime()}"}
        with open(self.log_path, "ab") as log:
            process = await asyncio.create_subprocess_exec(
                self._environment.program,
                *(verb or ["run"]),
                *options,
                stdin=asyncio.subprocess.PIPE,
                stdout=asyncio.subprocess.PIPE,
                stderr=log,
                env=os.environ | preload | self.disk.environment | self.clock.environment,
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
        self._subscribe("events")
        if self.role != "copy":
            self._subscribe("subscribe", topic=TOPIC)
            self._subscribe("inbox")
            self._subscribe("watch", namespace=NAMESPACE)
            self._subscribe("watch", namespace=NAMESPACE, kind="counter")
            self._subscribe("register_command", name=COMMAND, allow="readers")
            with contextlib.suppress(Error):
                self._record("snapshot", **await self.scan())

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

    async def scan(self) -> Record:
        """Returns all values as `scanned`, and the counter as `total`."""
        scanned = {}
        page: dict[str, Any] = {"next": None}
        while True:
            page = await self.request("scan", namespace=NAMESPACE, cursor=page["next"])
            scanned |= {entry["key"]: digest(entry["value"]) for entry in page["items"]}
            if page["next"] is None:
                return {"scanned": scanned, "total": await self.request("get_counter", **COUNTER)}

    async def record_usage(self) -> None:
        quota = (await self.request("status"))["quota"]
        assert self._connection and self._connection.pid
        memory = linux.anonymous_memory(self._connection.pid)
        # A fault may have filled the disk.
        files = None if self.may_exit else self.disk.used_bytes()
        self._record("usage", memory=memory, files=files, quota=quota)

    async def reopen_inbox(self) -> None:
        """Receives the unacknowledged messages again, and acknowledges all of them."""
        assert self._connection
        await self._connection.send(
            "inbox", {}, lambda event, _: event["type"] == "message" and self._receive(event, True)
        )[1]

    async def vote_for_open_proposals(self) -> None:
        for proposal in await self.request("proposals"):
            if proposal["own_vote"] is None and proposal["id"] not in self._voted_on:
                await self.request("vote", proposal=proposal["id"], choice="yes")
                self._voted_on.add(proposal["id"])

    def _subscribe(self, method: str, **params: Any) -> None:
        connection = self._connection
        assert connection
        connection.send(method, params, lambda event, _: self._on_event(connection, event))

    def _receive(self, message: dict[str, Any], is_processed: bool) -> None:
        body = digest(message["body"])
        self._record("received", body=body, author=message["from"]["id"])
        if is_processed:
            params = {"message": message["id"]}
            task = asyncio.create_task(self.perform("acknowledge", params, body=body))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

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
                self._record("delivered", body=digest(body), author=author)
            case {"type": "post_gap", "from": {"id": author}, "count": count}:
                self._record("gap", author=author, count=count)
            case {"type": "message"}:
                self._receive(event, is_processed=self._environment.rng.random() < 0.9)
            case {"type": "changed", "key": key, "entry": entry}:
                self._record("changed", key=key, value=digest(entry and entry["value"]))
            case {"type": "counter_changed", "total": total}:
                self._record("counter_changed", total=total)
            case {"type": "decided", "proposal": {"number": number, "outcome": outcome}}:
                self._record("decided", number=number, outcome=outcome)
            case {"type": "join_progress", "phase": phase} if phase in FAILED_JOIN_PHASES:
                self._record("application_failed", phase=phase)
                self.has_failed_to_join = True
            case {"type": "warning", "kind": kind, "message": message, "member": member}:
                self._record(
                    "warning", warning=kind, message=message, about=member and member["id"]
                )
