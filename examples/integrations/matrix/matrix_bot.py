"""A Matrix bot that shares factoids and karma with an interbot community."""

import argparse
import asyncio
import contextlib
import os
import sys
import time

import aiohttp
import nio

import interbot
from interbot.types import ChatChannel, ChatConfig, ChatMessage

NETWORK = "matrix"
# The longest pause after a failed sync, in seconds.
MAX_PAUSE = 30


class SignedOutError(Exception):
    pass


async def sync(client, **options):
    """Repeats a sync until it succeeds. nio itself backs off only if it gets no response."""
    pause = 1
    while isinstance(response := await client.sync(**options), nio.ErrorResponse):
        if response.status_code == "M_UNKNOWN_TOKEN":
            raise SignedOutError("the bot's Matrix session was signed out. Start the bot again.")

        status = response.transport_response.status
        print(f"Cannot sync (HTTP {status}). Trying again in {pause} s.", file=sys.stderr)
        await asyncio.sleep(pause)
        pause = min(2 * pause, MAX_PAUSE)


async def sync_forever(client):
    while True:
        await sync(client, timeout=30_000)


def is_private(room):
    return room.join_rule == "invite" and room.member_count == 2 and not room.encrypted


class MatrixBot:
    def __init__(self, client, bot, owners):
        self.client, self.api, self.owners = client, bot.api, owners
        self.started_at = time.monotonic()
        self.created_rooms = {}  # Private rooms that may not have been synced yet, by user.
        self.last_rooms = {}  # The private room in which each user has last written.

    async def on_invite(self, room, event):
        if event.state_key == self.client.user_id and event.sender in self.owners:
            await self.client.join(room.room_id)
            if not event.content.get("is_direct"):
                await self.announce_bans_in(room)

    async def on_member(self, room, event):
        if event.membership == "leave" and self.created_rooms.get(event.state_key) == room.room_id:
            del self.created_rooms[event.state_key]

    async def announce_bans_in(self, room):
        channel = ChatChannel(name=room.room_id, announce=True)
        # Without a session, the event `opened` is still to come.
        with contextlib.suppress(interbot.StoppedError, interbot.NotFoundError):
            await self.api.chat_update_channel(network=NETWORK, channel=channel)

    async def on_message(self, room, event):
        level = room.power_levels.get_user_level(event.sender)
        role = "trusted" if level >= 50 and not is_private(room) else "visitor"
        message = ChatMessage(
            channel=None if is_private(room) else room.room_id,
            nick=event.sender,
            account=event.sender,
            role="owner" if event.sender in self.owners else role,
            text=event.body,
            id=event.event_id,
        )
        if is_private(room):
            self.last_rooms[event.sender] = room
        # A sync can repeat old messages, for example after joining a room.
        age = event.source.get("unsigned", {}).get("age", 0) / 1000
        if event.sender != self.client.user_id and age < min(
            60, time.monotonic() - self.started_at
        ):
            with contextlib.suppress(interbot.StoppedError):  # The program is restarting.
                await self.api.chat_message(network=NETWORK, message=message)

    async def private_room(self, user):
        for room in [self.last_rooms.get(user), *self.client.rooms.values()]:
            if room and is_private(room) and user in room.users:
                self.created_rooms.pop(user, None)
                return room.room_id
        if user not in self.created_rooms:
            response = await self.client.room_create(is_direct=True, invite=[user])
            if isinstance(response, nio.RoomCreateResponse):
                self.created_rooms[user] = response.room_id
        return self.created_rooms.get(user)

    async def send(self, room_id, text, msgtype="m.notice", in_reply_to=None):
        # Bots ignore notices, which prevents loops. Empty mentions keep `@room` from notifying.
        content = {"msgtype": msgtype, "body": text, "m.mentions": {}}
        if in_reply_to:
            content["m.relates_to"] = {"m.in_reply_to": {"event_id": in_reply_to}}
        response = room_id and await self.client.room_send(room_id, "m.room.message", content)
        if not isinstance(response, nio.RoomSendResponse):
            print(f"Cannot send a message: {response or 'no private room'}", file=sys.stderr)

    async def serve(self, events):
        async for event in events:
            match getattr(event, "type", None):
                case "opened":
                    for room in [r for r in self.client.rooms.values() if not is_private(r)]:
                        await self.announce_bans_in(room)
                    for owner in self.owners:
                        await self.private_room(owner)
                case "say" if event.private:
                    await self.send(await self.private_room(event.target), event.text)
                case "say":
                    msgtype = "m.emote" if event.action else "m.notice"
                    await self.send(event.target, event.text, msgtype, event.in_reply_to)
                case "notify_owners":
                    for owner in self.owners:
                        await self.send(await self.private_room(owner), event.text)


async def main(args):
    async with contextlib.AsyncExitStack() as stack:
        client = nio.AsyncClient(args.homeserver, args.user, device_id="interbot")
        stack.push_async_callback(client.close)
        client.config = nio.AsyncClientConfig(max_timeouts=0)  # By default it retries for ever.
        try:
            responses = [await client.login(os.environ.get("MATRIX_PASSWORD") or "?")]
        except (aiohttp.ClientError, asyncio.TimeoutError):
            sys.exit(f"error: cannot reach {args.homeserver}. --homeserver must be a full URL.")
        client.config = nio.AsyncClientConfig()
        responses += [await client.join(room) for room in args.room if client.logged_in]
        if errors := [r for r in responses if isinstance(r, nio.ErrorResponse)]:
            sys.exit(f"error: {errors[0]}. Check --user, --room and MATRIX_PASSWORD.")
        name = client.user_id[1:].split(":")[0]
        options = {"name": name, "listen": args.listen, "advertise": args.advertise, "wait": False}
        bot = await stack.enter_async_context(interbot.open(args.data_dir, **options))
        matrix = MatrixBot(client, bot, args.owner)
        client.add_event_callback(matrix.on_invite, nio.InviteMemberEvent)
        client.add_event_callback(matrix.on_member, nio.RoomMemberEvent)
        await sync(client, full_state=True)  # Messages from before the start are not answered.
        await sync(client)  # Synapse may have cached the first response before a restart.
        client.add_event_callback(matrix.on_message, nio.RoomMessageText)
        identity = {"nick": name, "account": client.user_id, "owners": [args.owner]}
        config = ChatConfig(network=NETWORK, protocol="matrix", call_offers=True, **identity)
        events = await bot.api.chat_open(config=config)
        print(f"{client.user_id} is running.", flush=True)
        await asyncio.gather(matrix.serve(events), sync_forever(client))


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
