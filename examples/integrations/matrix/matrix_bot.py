"""A Matrix bot that shares factoids and karma with an interbot community."""

import argparse
import asyncio
import contextlib
import itertools
import os
import sys
import time
import uuid
from collections import defaultdict
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from functools import partial

import aiohttp
import nio

import interbot
from interbot.types import ChatChannel, ChatConfig, ChatMessage

NETWORK = "matrix"
# The age in seconds at which a message is ignored. Other bots may have forgotten their answer.
MAX_AGE = 60
# The pauses between the attempts at a request, in seconds.
MAX_PAUSE = 10
PAUSES = [1, 2, 4, 8, *5 * [MAX_PAUSE]]


class SignedOutError(Exception):
    pass


async def attempt(request: Awaitable[nio.Response]) -> nio.Response:
    """Turns an exception into an error response. nio raises various ones for a broken body."""
    try:
        return await request
    except Exception as error:
        # The details can contain the access token.
        return nio.ErrorResponse(type(error).__name__)


async def back_off(action: str, error: nio.ErrorResponse, pause: float) -> None:
    http = error.transport_response
    cause = f"HTTP {http.status}" if http else error.message
    print(f"Cannot {action} ({cause}). Trying again in {pause} s.", file=sys.stderr)
    await asyncio.sleep(pause)


async def retry(
    action: str, request: Callable[[], Awaitable[nio.Response]], pauses: Sequence[float]
) -> nio.Response:
    """Repeats a request that fails, unless the homeserver has refused it.

    nio itself repeats one only if it gets no response, or is rate-limited.
    """
    for pause in pauses:
        response = await attempt(request())
        http = response.transport_response
        if not isinstance(response, nio.ErrorResponse) or (http and 400 <= http.status < 500):
            return response
        await back_off(action, response, pause)
    return await attempt(request())


def is_private(room):
    return room.join_rule == "invite" and room.member_count == 2 and not room.encrypted


def creators(create_event: nio.Event) -> list[str]:
    """Returns the users with unlimited power, who exist since room version 12."""
    content = create_event.source["content"]
    version = content.get("room_version", "1")
    if not version.isdecimal() or int(version) < 12:
        return []
    return [create_event.source["sender"], *content.get("additional_creators", [])]


class MatrixBot:
    def __init__(self, client, bot, owners):
        self.client, self.api, self.owners = client, bot.api, owners
        self.started_at = time.monotonic()
        self.created_rooms = {}  # Private rooms that may not have been synced yet, by user.
        self.last_rooms = {}  # The private room in which each user has last written.
        self.creators = {}  # By room. The power levels do not list them.
        self.send_locks = defaultdict(asyncio.Lock)  # By room, to keep its messages in order.
        self.sends = set()  # The event loop refers to its tasks only weakly.

    async def sync(self, **options: object) -> nio.SyncResponse:
        """Repeats a sync until it succeeds, and notes who has power in each room."""
        for pause in itertools.chain(PAUSES, itertools.repeat(MAX_PAUSE)):
            response = await attempt(self.client.sync(**options))
            if not isinstance(response, nio.ErrorResponse):
                break
            if response.status_code == "M_UNKNOWN_TOKEN":
                raise SignedOutError(
                    "the bot's Matrix session was signed out. Start the bot again."
                )
            await back_off("sync", response, pause)

        for room_id, news in response.rooms.join.items():
            for event in [*news.state, *news.timeline.events]:
                if event.source.get("state_key") != "":
                    continue
                # nio takes this for a bad event if the room has been upgraded to version 12.
                if event.source.get("type") == "m.room.create":
                    self.creators[room_id] = creators(event)
                # nio merges the new levels into the old, so a demoted user would keep the power.
                elif isinstance(event, nio.PowerLevelsEvent):
                    self.client.rooms[room_id].power_levels = event.power_levels
        return response

    async def read_messages(self) -> None:
        while True:
            since = self.client.next_batch
            # If a group shrinks to two during an outage, its earlier messages are not private.
            groups = {key for key, room in self.client.rooms.items() if not is_private(room)}
            response = await self.sync(timeout=30_000)
            for room_id, news in response.rooms.join.items():
                events = news.timeline.events
                if news.timeline.limited and news.timeline.prev_batch:
                    events = await self.read_gap(room_id, since, news.timeline.prev_batch) + events
                room = self.client.rooms[room_id]
                private = is_private(room) and room_id not in groups
                for event in events:
                    if isinstance(event, nio.RoomMessageText) and self.is_recent(event):
                        await self.on_message(room, event, private)

    async def read_gap(self, room_id: str, since: str, until: str) -> list[nio.Event]:
        """Returns the events that a sync has left out, oldest first, as far as they are recent."""
        events: list[nio.Event] = []
        while until and (not events or self.is_recent(events[-1])):
            request = partial(self.client.room_messages, room_id, until, since, limit=100)
            # The messages of all rooms wait meanwhile, so this gives up early.
            page = await retry("read missed messages", request, PAUSES[:3])
            if isinstance(page, nio.ErrorResponse):
                print(f"Cannot read missed messages: {page}", file=sys.stderr)
                break
            events += page.chunk
            until = page.end if page.end != until else None
        return events[::-1]

    def is_recent(self, event: nio.Event) -> bool:
        """A sync can repeat old messages, for example after joining a room."""
        age = event.source.get("unsigned", {}).get("age", 0) / 1000
        return age < min(MAX_AGE, time.monotonic() - self.started_at)

    async def on_invite(self, room, event):
        if event.state_key == self.client.user_id and event.sender in self.owners:
            joined = await retry("join a room", partial(self.client.join, room.room_id), PAUSES[:3])
            if isinstance(joined, nio.ErrorResponse):
                print(f"Cannot join {room.room_id}: {joined}", file=sys.stderr)
            if not event.content.get("is_direct"):
                await self.announce_bans_in(room)

    async def on_member(self, room, event):
        if event.membership == "leave" and self.created_rooms.get(event.state_key) == room.room_id:
            del self.created_rooms[event.state_key]

    async def announce_bans_in(self, room):
        channel = ChatChannel(name=room.room_id, announce=True)
        await self.report(self.api.chat_update_channel, channel=channel)

    async def on_message(self, room, event, private):
        level = room.power_levels.get_user_level(event.sender)
        has_power = level >= 50 or event.sender in self.creators.get(room.room_id, [])
        role = "trusted" if has_power and not private else "visitor"
        message = ChatMessage(
            channel=None if private else room.room_id,
            nick=event.sender,
            account=event.sender,
            role="owner" if event.sender in self.owners else role,
            text=event.body,
            id=event.event_id,
        )
        if private:
            self.last_rooms[event.sender] = room
        if event.sender != self.client.user_id:
            with contextlib.suppress(interbot.StoppedError):  # The program is restarting.
                await self.api.chat_message(network=NETWORK, message=message)

    async def private_room(self, user):
        for room in [self.last_rooms.get(user), *self.client.rooms.values()]:
            if room and is_private(room) and user in room.users:
                self.created_rooms.pop(user, None)
                return room.room_id
        if user not in self.created_rooms:
            response = await attempt(self.client.room_create(is_direct=True, invite=[user]))
            if isinstance(response, nio.RoomCreateResponse):
                self.created_rooms[user] = response.room_id
        return self.created_rooms.get(user)

    async def send(self, room_id, text, msgtype="m.notice", in_reply_to=None):
        # Bots ignore notices, which prevents loops. Empty mentions keep `@room` from notifying.
        content = {"msgtype": msgtype, "body": text, "m.mentions": {}}
        if in_reply_to:
            content["m.relates_to"] = {"m.in_reply_to": {"event_id": in_reply_to}}
        # The homeserver recognises a repetition by its transaction id, and posts the message once.
        transaction = str(uuid.uuid4())
        request = partial(self.client.room_send, room_id, "m.room.message", content, transaction)
        async with self.send_locks[room_id]:
            response = room_id and await retry("send a message", request, PAUSES)
        if not isinstance(response, nio.RoomSendResponse):
            print(f"Cannot send a message: {response or 'no private room'}", file=sys.stderr)
            if room_id:
                await self.report(self.api.chat_refusal, channel=room_id)

    async def confirm(self, token: str, sends: set[asyncio.Task[None]]) -> None:
        """Matrix has no `PING`. Its answer would mean that the earlier messages are dealt with."""
        if sends:
            await asyncio.wait(sends)
        await self.report(self.api.chat_pong, token=token)

    async def report(self, method: Callable[..., Awaitable[None]], **parameters: object) -> None:
        # Without a session, the event `opened` is still to come.
        with contextlib.suppress(interbot.StoppedError, interbot.NotFoundError):
            await method(network=NETWORK, **parameters)

    def post(self, *arguments: str | None) -> None:
        """Sends in the background, so that a failing room does not hold up the others."""
        self.start(self.send(*arguments))

    def start(self, work: Coroutine[object, object, None]) -> None:
        task = asyncio.create_task(work)
        self.sends.add(task)
        task.add_done_callback(self.sends.discard)

    async def serve(self, events):
        async for event in events:
            match getattr(event, "type", None):
                case "opened":
                    for room in [r for r in self.client.rooms.values() if not is_private(r)]:
                        await self.announce_bans_in(room)
                    for owner in self.owners:
                        await self.private_room(owner)
                case "say" if event.private:
                    # Creating the room can take so long that the queue would count as stalled.
                    await self.report(self.api.chat_sent, receipt=event.receipt)
                    self.post(await self.private_room(event.target), event.text)
                case "say":
                    msgtype = "m.emote" if event.action else "m.notice"
                    self.post(event.target, event.text, msgtype, event.in_reply_to)
                    await self.report(self.api.chat_sent, receipt=event.receipt)
                case "ping":
                    self.start(self.confirm(event.token, set(self.sends)))
                case "notify_owners":
                    for owner in self.owners:
                        self.post(await self.private_room(owner), event.text)


async def main(args):
    async with contextlib.AsyncExitStack() as stack:
        client = nio.AsyncClient(args.homeserver, args.user, device_id="interbot")
        stack.push_async_callback(client.close)
        client.config = nio.AsyncClientConfig(max_timeouts=0)  # By default it retries for ever.
        try:
            responses = [await client.login(os.environ.get("MATRIX_PASSWORD") or "?")]
        except (aiohttp.ClientError, asyncio.TimeoutError):
            sys.exit(f"error: cannot reach {args.homeserver}. --homeserver must be a full URL.")
        client.config = nio.AsyncClientConfig(max_timeout_retry_wait_time=MAX_PAUSE)
        responses += [await client.join(room) for room in args.room if client.logged_in]
        if errors := [r for r in responses if isinstance(r, nio.ErrorResponse)]:
            sys.exit(f"error: {errors[0]}. Check --user, --room and MATRIX_PASSWORD.")
        name = client.user_id[1:].split(":")[0]
        options = {"name": name, "listen": args.listen, "advertise": args.advertise, "wait": False}
        bot = await stack.enter_async_context(interbot.open(args.data_dir, **options))
        matrix = MatrixBot(client, bot, args.owner)
        client.add_event_callback(matrix.on_invite, nio.InviteMemberEvent)
        client.add_event_callback(matrix.on_member, nio.RoomMemberEvent)
        await matrix.sync(full_state=True)  # Messages from before the start are not answered.
        await matrix.sync()  # Synapse may have cached the first response before a restart.
        identity = {"nick": name, "account": client.user_id, "owners": [args.owner]}
        features = {"call_offers": True, "ping": True}
        config = ChatConfig(network=NETWORK, protocol="matrix", **features, **identity)
        events = await bot.api.chat_open(config=config)
        print(f"{client.user_id} is running.", flush=True)
        await asyncio.gather(matrix.serve(events), matrix.read_messages())


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, epilog="MATRIX_PASSWORD is the password.")
    parser.add_argument("--homeserver", required=True, help="such as https://matrix.example.org")
    parser.add_argument("--user", required=True, help="the bot's user id")
    parser.add_argument("--owner", action="append", required=True, help="an owner's user id")
    parser.add_argument("--room", action="append", default=[], help="a room to join")
    parser.add_argument("--listen", default="0.0.0.0:7700", help="where other bots connect")
    parser.add_argument("--advertise", default=(), help="the public HOST:PORT behind a router")
    parser.add_argument("--data-dir", default="state", help="for the bot's key and state")
    try:
        asyncio.run(main(parser.parse_args()))
    except (interbot.Error, SignedOutError) as error:
        sys.exit(f"error: {error}")
    except KeyboardInterrupt:
        pass
