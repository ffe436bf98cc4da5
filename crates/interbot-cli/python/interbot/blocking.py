"""The interface of `interbot` for programs that use threads.

    with interbot.blocking.open("state", name="teabot") as bot:
        bot.map("facts").put("tea", "hot")

Each class has the methods of its asyncio namesake, and may be used from any thread.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import re
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any, ParamSpec, TypeVar

from . import _bot, _chat, _commands, _handles, _hold, types
from ._api import BlockingApi as Api
from ._codec import Duration
from ._commands import Allow, Handler
from ._threads import BlockingSubscription as Subscription
from ._threads import Wrapper, blocking, blocking_iterator, blocking_subscription, call, run

__all__ = [
    "Api",
    "Bot",
    "Chat",
    "Claim",
    "Command",
    "Counter",
    "Endorsements",
    "Log",
    "Map",
    "PerAuthor",
    "Set",
    "Subscription",
    "Topic",
    "connect",
    "open",
]

P = ParamSpec("P")
T = TypeVar("T")
H = TypeVar("H", bound=Handler)
C = TypeVar("C", bound=_chat.ChatHandler)

# The number of command and chat handlers of one bot that can run at the same time.
MAX_HANDLER_THREADS = 64


class _Values(Wrapper):
    put = blocking(_handles.Map.put)
    put_many = blocking(_handles.Map.put_many)
    delete = blocking(_handles.Map.delete)
    scan = blocking_iterator(_handles.Map.scan)
    len = blocking(_handles.Map.len)
    history = blocking(_handles.Map.history)
    watch = blocking_subscription(_handles.Map.watch)


class Map(_Values):
    """The blocking form of `interbot.Map`."""

    get = blocking(_handles.Map.get)
    entry = blocking(_handles.Map.entry)


class PerAuthor(_Values):
    """The blocking form of `interbot.PerAuthor`."""

    get = blocking(_handles.PerAuthor.get)
    get_all = blocking(_handles.PerAuthor.get_all)


class Endorsements(Wrapper):
    """The blocking form of `interbot.Endorsements`."""

    put = blocking(_handles.Endorsements.put)
    delete = blocking(_handles.Endorsements.delete)
    get = blocking(_handles.Endorsements.get)
    scan = blocking_iterator(_handles.Endorsements.scan)
    watch = blocking_subscription(_handles.Endorsements.watch)


class Counter(Wrapper):
    """The blocking form of `interbot.Counter`."""

    add = blocking(_handles.Counter.add)
    get = blocking(_handles.Counter.get)
    delete = blocking(_handles.Counter.delete)
    top = blocking(_handles.Counter.top)
    bottom = blocking(_handles.Counter.bottom)
    len = blocking(_handles.Counter.len)
    scan = blocking_iterator(_handles.Counter.scan)
    watch = blocking_subscription(_handles.Counter.watch)


class Log(Wrapper):
    """The blocking form of `interbot.Log`."""

    append = blocking(_handles.Log.append)
    get = blocking(_handles.Log.get)
    remove = blocking(_handles.Log.remove)
    random = blocking(_handles.Log.random)
    scan = blocking_iterator(_handles.Log.scan)
    len = blocking(_handles.Log.len)


class Set(Wrapper):
    """The blocking form of `interbot.Set`."""

    add = blocking(_handles.Set.add)
    remove = blocking(_handles.Set.remove)
    contains = blocking(_handles.Set.contains)
    scan = blocking_iterator(_handles.Set.scan)
    len = blocking(_handles.Set.len)


class Topic(Wrapper):
    """The blocking form of `interbot.Topic`."""

    publish = blocking(_handles.Topic.publish)
    subscribe = blocking_subscription(_handles.Topic.subscribe)


class Command(Wrapper):
    """The blocking form of `interbot.Command`."""

    registered = blocking(_commands.Command.registered)

    def close(self) -> None:
        """Unregisters the command. Calls that are running continue."""
        call(self._inner.close)


class Claim(Wrapper):
    """The blocking form of `interbot.Claim`."""

    done = blocking(_bot.Claim.done)

    @property
    def winner(self) -> types.NamedBot | None:
        """Like `interbot.Claim.winner`."""
        winner: types.NamedBot | None = self._inner.winner
        return winner

    def __bool__(self) -> bool:
        return bool(self._inner)


class Chat(Subscription[types.ChatEvent]):
    """The blocking form of `interbot.Chat`, for `for` and `with`.

    Its handlers run on the threads of a pool, and may block.
    """

    def __init__(self, inner: _chat.Chat, pool: ThreadPoolExecutor) -> None:
        super().__init__(inner)
        self._chat, self._pool = inner, pool

    receive = blocking(_chat.Chat.receive)
    configure = blocking(_chat.Chat.configure)
    update_channel = blocking(_chat.Chat.update_channel)
    leave_channel = blocking(_chat.Chat.leave_channel)
    announce = blocking(_chat.Chat.announce)
    say_once = blocking(_chat.Chat.say_once)
    catch_up = blocking(_chat.Chat.catch_up)
    handle_join = blocking(_chat.Chat.handle_join)
    handle_sent = blocking(_chat.Chat.handle_sent)
    handle_refusal = blocking(_chat.Chat.handle_refusal)
    handle_pong = blocking(_chat.Chat.handle_pong)
    handle_disconnection = blocking(_chat.Chat.handle_disconnection)
    fact = blocking(_chat.Chat.fact)
    learn = blocking(_chat.Chat.learn)
    forget = blocking(_chat.Chat.forget)
    karma = blocking(_chat.Chat.karma)
    bans = blocking(_chat.Chat.bans)
    ban = blocking(_chat.Chat.ban)
    unban = blocking(_chat.Chat.unban)

    @property
    def config(self) -> types.ChatConfig:
        """The current settings."""
        return self._chat.config

    def on(self, pattern: str | re.Pattern[str]) -> Callable[[C], C]:
        """See `interbot.Chat.on`."""

        def decorate(handler: C) -> C:
            call(lambda: self._chat.on(pattern)(_on_thread(self._pool, handler)))
            return handler

        return decorate

    def answer(self, message: types.ChatMessage, handler: _chat.ChatHandler, *args: Any) -> bool:
        """See `interbot.Chat.answer`."""
        return run(lambda: self._chat.answer(message, _on_thread(self._pool, handler), *args))

    def __enter__(self) -> Chat:
        return self


class Bot(Wrapper):
    """The blocking form of `interbot.Bot`. `with` closes it at the end of the block."""

    def __init__(self, inner: _bot.Bot) -> None:
        super().__init__(inner)
        self._bot, self.id, self.api = inner, inner.id, Api(inner.api)
        self._handlers = ThreadPoolExecutor(MAX_HANDLER_THREADS, "interbot-command")

    wait_closed = blocking(_bot.Bot.wait_closed)
    ready = blocking(_bot.Bot.ready)
    events = blocking_subscription(_bot.Bot.events)
    send = blocking(_bot.Bot.send)
    inbox = blocking_subscription(_bot.Bot.inbox)
    acknowledge = blocking(_bot.Bot.acknowledge)
    call = blocking(_bot.Bot.call)
    call_all = blocking_subscription(_bot.Bot.call_all)
    status = blocking(_bot.Bot.status)
    members = blocking(_bot.Bot.members)
    invite = blocking(_bot.Bot.invite)
    invitations = blocking(_bot.Bot.invitations)
    revoke_invitation = blocking(_bot.Bot.revoke_invitation)
    proposals = blocking(_bot.Bot.proposals)
    propose = blocking(_bot.Bot.propose)
    vote = blocking(_bot.Bot.vote)

    @property
    def pid(self) -> int | None:
        """The process id of the current child, or `None` after `connect`."""
        return self._bot.pid

    def chat(self, network: str, nick: str, **settings: Any) -> Chat:
        """See `interbot.Bot.chat`."""
        return Chat(run(lambda: self._bot.chat(network, nick, **settings)), self._handlers)

    def map(self, name: str) -> Map:
        """See `interbot.Bot.map`."""
        return Map(self._bot.map(name))

    def per_author(self, name: str) -> PerAuthor:
        """See `interbot.Bot.per_author`."""
        return PerAuthor(self._bot.per_author(name))

    def counter(self, name: str) -> Counter:
        """See `interbot.Bot.counter`."""
        return Counter(self._bot.counter(name))

    def log(self, name: str, scope: str = "") -> Log:
        """See `interbot.Bot.log`."""
        return Log(self._bot.log(name, scope))

    def set(self, name: str) -> Set:
        """See `interbot.Bot.set`."""
        return Set(self._bot.set(name))

    def endorsements(self, name: str, threshold: int) -> Endorsements:
        """See `interbot.Bot.endorsements`."""
        return Endorsements(self._bot.endorsements(name, threshold))

    def topic(self, name: str) -> Topic:
        """See `interbot.Bot.topic`."""
        return Topic(self._bot.topic(name))

    def register(
        self, name: str, handler: Handler, *, help: str = "", allow: Allow = "members"
    ) -> Command:
        """Like `interbot.Bot.register`. The handler runs on a thread of a pool, and may block.

        A thread cannot be cancelled, so a handler that has started runs to its end.
        """
        on_thread = _on_thread(self._handlers, handler)
        return Command(run(lambda: self._bot.register(name, on_thread, help=help, allow=allow)))

    def command(self, name: str, *, help: str = "", allow: Allow = "members") -> Callable[[H], H]:
        """Returns a decorator that calls `register`."""

        def decorate(handler: H) -> H:
            self.register(name, handler, help=help, allow=allow)
            return handler

        return decorate

    @contextlib.contextmanager
    def claim(self, group: str, key: str, *, lease: Duration = 10) -> Iterator[Claim]:
        """Like `interbot.Bot.claim`, for `with`."""
        manager = self._bot.claim(group, key, lease=lease)
        claim = run(manager.__aenter__)
        try:
            yield Claim(claim)
        except BaseException:
            call(claim._release)
            raise
        finally:
            # A claim that has been released is not completed.
            run(lambda: manager.__aexit__(None, None, None))

    def hold(self, name: str, task: Callable[[threading.Event], T], *, lease: Duration = 10) -> T:
        """Like `interbot.Bot.hold`, but calls `task(lost)` on this thread.

            def poll(lost):
                while not lost.wait(60):
                    announce_news()

            bot.hold("news", poll)

        A thread cannot be cancelled, so the task must return once the event `lost` is set. The
        package's own thread renews the hold. It therefore moves if the process freezes, but not if
        only the task hangs.
        """
        hold = _hold.Hold(self._bot._client, name, lease)
        while True:
            lost = threading.Event()
            try:
                run(functools.partial(hold.acquire, lost.set))
                # Nothing cancels a thread, so that error comes from an event loop of the task.
                with hold.logging_failure(asyncio.CancelledError):
                    result = task(lost)
                    if not lost.is_set():
                        return result
            finally:
                lost.set()
                call(hold.release)
            run(hold.back_off)

    def close(self) -> None:
        """Disconnects. A child process stops, after making its state durable."""
        try:
            run(self._bot.close)
        finally:
            self._handlers.shutdown(wait=False, cancel_futures=True)

    def __enter__(self) -> Bot:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


def _on_thread(
    pool: ThreadPoolExecutor, handler: Callable[..., Any]
) -> Callable[..., asyncio.Future[Any]]:
    return lambda *args: asyncio.get_running_loop().run_in_executor(pool, handler, *args)


def _opener(function: Callable[P, _bot.Opening]) -> Callable[P, Bot]:
    @functools.wraps(function)
    def wrapper(*args: P.args, **kwargs: P.kwargs) -> Bot:
        return Bot(run(lambda: function(*args, **kwargs)))

    wrapper.__doc__ = f"Like `interbot.{function.__name__}`, but blocks until it has a `Bot`."
    return wrapper


open = _opener(_bot.open)
connect = _opener(_bot.connect)
