"""Handles to namespaces and topics."""

from __future__ import annotations

import dataclasses
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping
from typing import Any, ClassVar

from . import types
from ._api import Api
from ._codec import Duration, optional_millis
from ._json import encode
from ._subscription import GapHandler, Subscription, only

MAX_BATCH_ENTRIES = 1000
# With one more entry, a batch of this size still fits into a line of 8 MiB.
MAX_BATCH_BYTES = 4 << 20


class _Handle:
    def __init__(self, api: Api, name: str) -> None:
        self._api, self.name = api, name

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self.name!r})"


class _Writable(_Handle):
    _kind: ClassVar[types.MergeKind]

    async def put(self, key: str, value: Any, *, ttl: Duration | None = None) -> None:
        """Writes a value, and returns when it is durable on this bot.

        A key has 1 to 512 bytes without control characters, and a value at most 65,024 bytes of
        JSON. The value expires after `ttl` seconds, if that is given.

        It comes back equal, except that a dataclass comes back as a `dict`. Anything else that JSON
        would change, such as a tuple or a key that is no string, raises `InvalidArgumentError`.
        """
        await self._api.put(
            namespace=self.name, kind=self._kind, key=key, value=value, ttl_ms=optional_millis(ttl)
        )

    async def delete(self, key: str) -> bool:
        """Deletes a key, or this bot's value if each member has one. Returns whether it existed."""
        return await self._api.delete(namespace=self.name, kind=self._kind, key=key)


class _Values(_Writable):
    async def put_many(
        self, entries: Mapping[str, Any], *, mode: types.WriteMode = "overwrite"
    ) -> types.BatchReport:
        """Writes any number of values, not atomically, and reports those that were not written.

        With a `mode` that skips keys, the values are dated to the time 0, so that they also lose to
        the writes of other members that this bot has not received yet. Only the cutoff `all` voids
        them. A key that was deleted gets the present time.
        """
        total = types.BatchReport(written=0, skipped=[], rejected=[])
        for batch in _batches(entries, written_at=None if mode == "overwrite" else 0):
            report = await self._api.put_batch(
                namespace=self.name, kind=self._kind, entries=batch, mode=mode
            )
            total.skipped.extend(report.skipped)
            total.rejected.extend(report.rejected)
            total = dataclasses.replace(total, written=total.written + report.written)
        return total

    def scan(self, prefix: str = "") -> AsyncIterator[types.Entry]:
        """Yields the entries whose keys start with `prefix`, by key. It is not a snapshot."""
        return _pages(self._api.scan, namespace=self.name, kind=self._kind, prefix=prefix)

    async def len(self, prefix: str = "") -> int:
        """Returns the number of entries whose keys start with `prefix`."""
        return await self._api.count(namespace=self.name, kind=self._kind, prefix=prefix)

    async def history(self, key: str) -> list[types.Revision]:
        """Returns the known writes and deletions of a key, most recent first."""
        return await self._api.history(namespace=self.name, kind=self._kind, key=key)

    def watch(
        self, prefix: str = "", *, on_gap: GapHandler | None = None
    ) -> Subscription[types.ChangedEvent]:
        """Subscribes to changes of the keys that start with `prefix`, including this bot's own.

        The `entry` of a change is `None` if the key was deleted or has expired.
        """
        events = self._api.watch(namespace=self.name, kind=self._kind, prefix=prefix)
        return only(events, types.ChangedEvent, on_gap)


class Map(_Values):
    """A replicated map in which the last write to a key wins. Created by `Bot.map`.

    Two bots that read, change and write a key can lose an update, because there is no
    compare-and-set. Use a `Counter` to count, and a `Log` or a `Set` in place of a list.
    """

    _kind = "last_writer_wins"

    async def get(self, key: str, default: Any = None) -> Any:
        """Returns the value of a key, or `default` if it has none."""
        entry = await self.entry(key)
        return entry.value if entry else default

    async def entry(self, key: str) -> types.Entry | None:
        """Returns the value of a key with its author and times, or `None` if it has none."""
        return await self._api.get(namespace=self.name, key=key)


class PerAuthor(_Values):
    """A replicated map with one value per key and member. Created by `Bot.per_author`."""

    _kind = "per_author"

    async def get(self, author: str, key: str, default: Any = None) -> Any:
        """Returns the value that the member with the id `author` has written, or `default`."""
        entry = await self._api.get(namespace=self.name, kind=self._kind, key=key, author=author)
        return entry.value if entry else default

    async def get_all(self, key: str) -> list[types.Entry]:
        """Returns the entries of all members under a key."""
        entries = []
        # The key itself sorts before all longer keys with that prefix.
        async for entry in self.scan(key):
            if entry.key != key:
                break
            entries.append(entry)
        return entries


class Endorsements(_Writable):
    """A map in which a value counts once enough voters have put it. See `Bot.endorsements`."""

    _kind = "per_author"

    def __init__(self, api: Api, name: str, threshold: int) -> None:
        super().__init__(api, name)
        self.threshold = threshold

    async def get(self, key: str) -> types.EndorsedEntry | None:
        """Returns the endorsed value of a key with its endorsers, or `None` if there is none."""
        return await self._api.get_endorsed(namespace=self.name, key=key, threshold=self.threshold)

    def scan(self, prefix: str = "") -> AsyncIterator[types.EndorsedEntry]:
        """Yields the endorsed values whose keys start with `prefix`, by key."""
        scan = self._api.scan_endorsed
        return _pages(scan, namespace=self.name, threshold=self.threshold, prefix=prefix)

    def watch(
        self, prefix: str = "", *, on_gap: GapHandler | None = None
    ) -> Subscription[types.EndorsementChangedEvent]:
        """Subscribes to changes of the endorsed values whose keys start with `prefix`."""
        watch = self._api.watch_endorsed
        events = watch(namespace=self.name, threshold=self.threshold, prefix=prefix)
        return only(events, types.EndorsementChangedEvent, on_gap)


class Counter(_Handle):
    """Replicated counters, to which all members can add concurrently. See `Bot.counter`.

    A total is only what this bot has received so far, and nothing can keep it above zero. Counters
    therefore do not suit balances, stock or unique numbers.
    """

    async def add(self, key: str, amount: int = 1) -> int:
        """Adds `amount`, which may be negative. Returns the total once the change is durable."""
        return await self._api.increment(namespace=self.name, key=key, amount=amount)

    async def get(self, key: str) -> int:
        """Returns the total of a counter, which is 0 if it was never incremented."""
        return await self._api.get_counter(namespace=self.name, key=key)

    async def delete(self, key: str) -> bool:
        """Deletes a counter, which then starts from 0 again. Returns whether it existed."""
        return await self._api.delete(namespace=self.name, kind="counter", key=key)

    async def top(self, limit: int = 10, prefix: str = "") -> list[types.CounterEntry]:
        """Returns the 1 to 1,000 highest counters whose keys start with `prefix`, highest first."""
        return await self._api.top_counters(namespace=self.name, prefix=prefix, limit=limit)

    async def bottom(self, limit: int = 10, prefix: str = "") -> list[types.CounterEntry]:
        """Like `top`, for the lowest counters."""
        top = self._api.top_counters
        return await top(namespace=self.name, prefix=prefix, limit=limit, lowest=True)

    async def len(self, prefix: str = "") -> int:
        """Returns the number of counters whose keys start with `prefix`."""
        return await self._api.count(namespace=self.name, kind="counter", prefix=prefix)

    def scan(self, prefix: str = "") -> AsyncIterator[types.CounterEntry]:
        """Yields the counters whose keys start with `prefix`, by key."""
        return _pages(self._api.scan_counters, namespace=self.name, prefix=prefix)

    def watch(
        self, prefix: str = "", *, on_gap: GapHandler | None = None
    ) -> Subscription[types.CounterChangedEvent]:
        """Subscribes to changes of the counters whose keys start with `prefix`."""
        events = self._api.watch(namespace=self.name, kind="counter", prefix=prefix)
        return only(events, types.CounterChangedEvent, on_gap)


class Log(_Handle):
    """A replicated list of records with short ids, such as quotes. Created by `Bot.log`.

    All members can append at the same time, also during a partition, and no record replaces
    another. Values are like those of `Map.put`.
    """

    def __init__(self, api: Api, name: str, scope: str) -> None:
        super().__init__(api, name)
        self.scope = scope

    async def append(self, value: Any, *, ttl: Duration | None = None) -> str:
        """Adds a record, and returns its id of 8 random characters once it is durable."""
        return await self._api.append(
            namespace=self.name, scope=self.scope, value=value, ttl_ms=optional_millis(ttl)
        )

    async def get(self, id: str) -> types.LogRecord | None:
        """Returns the record with this id, or `None` if there is none or it was removed."""
        return await self._api.get_record(namespace=self.name, scope=self.scope, id=id)

    async def remove(self, id: str) -> bool:
        """Removes any member's record. Returns whether it existed."""
        return await self._api.remove_record(namespace=self.name, scope=self.scope, id=id)

    async def random(self) -> types.LogRecord | None:
        """Returns a record that is chosen at random, or `None` if the log is empty."""
        return await self._api.random_record(namespace=self.name, scope=self.scope)

    def scan(self, *, newest_first: bool = False) -> AsyncIterator[types.LogRecord]:
        """Yields the records in the order of time. It is not a snapshot."""
        scan = self._api.scan_records
        return _pages(scan, namespace=self.name, scope=self.scope, newest_first=newest_first)

    async def len(self) -> int:
        """Returns the number of records."""
        return await self._api.count_records(namespace=self.name, scope=self.scope)


class Set(_Handle):
    """A replicated set of strings, each like a key of a `Map`. Created by `Bot.set`.

    Changes of different elements never conflict. If one element is added and removed at the same
    time, the later change wins.
    """

    def __init__(self, api: Api, name: str) -> None:
        super().__init__(api, name)
        self._map = Map(api, name)

    async def add(self, element: str, *, ttl: Duration | None = None) -> None:
        """Adds an element, and returns when that is durable. It expires after `ttl` seconds."""
        await self._map.put(element, True, ttl=ttl)

    async def remove(self, element: str) -> bool:
        """Removes an element. Returns whether it was in the set."""
        return await self._map.delete(element)

    async def contains(self, element: str) -> bool:
        """Returns whether the element is in the set."""
        return await self._map.entry(element) is not None

    def scan(self, prefix: str = "") -> AsyncIterator[str]:
        """Yields the elements that start with `prefix`, in order."""
        return (entry.key async for entry in self._map.scan(prefix))

    async def len(self, prefix: str = "") -> int:
        """Returns the number of elements that start with `prefix`."""
        return await self._map.len(prefix)


class Topic(_Handle):
    """A broadcast channel to the members that are online. Created by `Bot.topic`."""

    async def publish(self, body: Any) -> None:
        """Posts to the other members. Delivery is at most once, and in order for each author."""
        await self._api.publish(topic=self.name, body=body)

    def subscribe(self, *, on_gap: GapHandler | None = None) -> Subscription[types.PostEvent]:
        """Subscribes to the other members' posts."""
        return only(self._api.subscribe(topic=self.name), types.PostEvent, on_gap)


async def _pages(scan: Callable[..., Awaitable[Any]], **params: Any) -> AsyncIterator[Any]:
    cursor = None
    while True:
        page = await scan(cursor=cursor, **params)
        for item in page.items:
            yield item
        if (cursor := page.next) is None:
            return


def _batches(
    entries: Mapping[str, Any], written_at: types.UnixMillis | None
) -> Iterator[list[types.BatchEntry]]:
    batch: list[types.BatchEntry] = []
    size = 0
    for key, value in entries.items():
        batch.append(types.BatchEntry(key=key, value=value, written_at=written_at))
        size += len(encode(batch[-1]))
        if len(batch) == MAX_BATCH_ENTRIES or size >= MAX_BATCH_BYTES:
            yield batch
            batch, size = [], 0
    if batch:
        yield batch
