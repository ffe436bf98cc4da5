"""The steps of `Bot.hold`: a claim that the event loop renews, and that is never completed."""

import asyncio
import contextlib
import logging
import math
import time
from collections.abc import Awaitable, Callable, Iterator
from typing import TypeVar

from . import types
from ._api import Api
from ._client import Client
from ._codec import Duration, millis
from ._subscription import Subscription
from .errors import Error, StoppedError

logger = logging.getLogger("interbot")

T = TypeVar("T")

GROUP = "hold"
# The seconds for which a former holder waits before it bids again, so that a standby comes first.
PAUSE = 2
# The seconds after which one run of the task is forgotten, and also the longest pause.
RUN_INTERVAL = 600


class Backoff:
    """Doubles the pause with each run that has ended, and forgets one run per `RUN_INTERVAL`.

    A task may log in to a service that limits logins. If one long run reset the pause, a task that
    alternates between long runs and bursts of failures could still exceed that limit.
    """

    def __init__(self) -> None:
        self._forgotten_at = -math.inf

    def pause_after_run(self, now: float) -> float:
        """Counts a run that has ended at `now`, and returns the pause. Both are in seconds."""
        remaining = max(self._forgotten_at - now, 0)
        self._forgotten_at = now + remaining + RUN_INTERVAL
        earlier_runs = math.ceil(remaining / RUN_INTERVAL)
        return min(PAUSE << earlier_runs, RUN_INTERVAL)


class Hold:
    def __init__(self, client: Client, name: str, lease: Duration) -> None:
        self._client, self._api, self._name = client, Api(client), name
        self._lease_ms = millis(lease)
        self._interval = self._lease_ms / 1000 / 3
        self._cleanup = contextlib.ExitStack()
        self._backoff = Backoff()

    async def run(self, task: Callable[[], Awaitable[T]]) -> T:
        while True:
            try:
                loss = await self.acquire()
                with self.logging_failure():
                    work = asyncio.ensure_future(task())
                    try:
                        await asyncio.wait([work, loss], return_when=asyncio.FIRST_COMPLETED)
                        if work.cancelled():
                            # The task has awaited something that was cancelled. Raising that would
                            # look as if the caller had cancelled the hold.
                            logger.error("the task of the hold `%s` was cancelled", self._name)
                        elif work.done():
                            return work.result()
                    finally:
                        work.cancel()
                        await asyncio.wait([work])
            finally:
                self.release()
            await self.back_off()

    async def acquire(self, on_loss: Callable[[], None] = lambda: None) -> asyncio.Task[None]:
        """Waits for the hold, and returns a task that renews it and ends at its loss."""
        while True:
            events = self._api.claim(
                group=GROUP, key=self._name, lease_ms=self._lease_ms, needs_renewal=True
            )
            self._cleanup.callback(events.close)
            if await self._is_won(events):
                renewals = asyncio.create_task(self._keep(events))
                renewals.add_done_callback(lambda _: on_loss())
                self._cleanup.callback(renewals.cancel)
                return renewals
            self.release()
            await self._pause(PAUSE)

    def release(self) -> None:
        self._cleanup.close()

    async def back_off(self) -> None:
        """Waits after a run of the task that has failed or lost the hold."""
        seconds = self._backoff.pause_after_run(time.monotonic())
        if seconds > PAUSE and not self._client.is_closing:
            logger.warning("this bot stands by for the hold `%s` in %d s", self._name, seconds)
        await self._pause(seconds)

    async def _pause(self, seconds: float) -> None:
        """Waits before the next bid. Raises the reason if the bot has stopped for good."""
        with contextlib.suppress(asyncio.TimeoutError):
            await asyncio.wait_for(self._client.wait_closed(), seconds)
            raise StoppedError("the bot has stopped")

    @contextlib.contextmanager
    def logging_failure(self, *others: type[BaseException]) -> Iterator[None]:
        """Logs and suppresses an `Exception`, and the `others`."""
        failures: tuple[type[BaseException], ...] = (Exception, *others)
        try:
            yield
        except failures:
            logger.exception("the task of the hold `%s` has failed", self._name)

    async def _is_won(self, events: Subscription[types.Event]) -> bool:
        try:
            result = await events.result()
        except StoppedError:
            return False
        if not result["is_won"]:
            member = result["winner"]["name"]
            logger.warning("%s blocks the hold `%s` by completing its claim", member, self._name)
            return False
        # The claim may have been won, and lost again, while this process was frozen.
        return await self._renew()

    async def _keep(self, events: Subscription[types.Event]) -> None:
        loss = asyncio.create_task(_wait_for_end(events))
        while True:
            await asyncio.wait([loss], timeout=self._interval)
            if loss.done() or not await self._renew():
                break
        if not self._client.is_closing:
            logger.warning("this bot has lost the hold `%s`", self._name)

    async def _renew(self) -> bool:
        # If the program is frozen, the task must end before the other members see the lease lapse.
        renewal = self._api.renew_claim(group=GROUP, key=self._name)
        try:
            return await asyncio.wait_for(renewal, self._interval)
        except (Error, asyncio.TimeoutError):
            return False


async def _wait_for_end(events: Subscription[types.Event]) -> None:
    with contextlib.suppress(Error):
        await anext(events, None)
