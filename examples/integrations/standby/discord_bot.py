"""A discord.py bot with a standby: of all its copies, one is connected. See README.md."""

import asyncio
import os
import sys

import aiohttp
import discord

import interbot

TOKEN = os.environ["DISCORD_TOKEN"]
# The seconds between two attempts to reach Discord.
RETRY_DELAY = 10
OUTAGES = (OSError, asyncio.TimeoutError, aiohttp.ClientError, discord.DiscordServerError)
DISALLOWED_INTENTS = 4014


async def run_client(karma: interbot.Counter) -> str | None:
    """Returns a mistake that only the owner can correct, or `None` if Discord is unreachable."""
    # A client that has been closed cannot start again, so each run makes its own.
    intents = discord.Intents(guilds=True, messages=True, message_content=True)
    client = discord.Client(intents=intents, allowed_mentions=discord.AllowedMentions.none())

    @client.event
    async def on_message(message: discord.Message) -> None:
        match message.content.lower().split():
            case ["!praise", thing] if not message.author.bot:
                total = await karma.add(f"{message.channel.id} {thing}")
                await message.channel.send(f"The karma of {thing} is {total}.")

    try:
        async with client:
            # By default, the client would keep the hold while it waits for up to 17 minutes.
            await client.start(TOKEN, reconnect=False)
    except (*OUTAGES, AttributeError) as error:
        # discord.py raises the latter if the gateway drops the connection before its greeting.
        if isinstance(error, AttributeError) and client.ws is not None:
            raise
        print(f"Discord is unreachable: {error!r}", file=sys.stderr)
        return None
    except discord.LoginFailure as error:
        return str(error)
    except discord.ConnectionClosed as error:
        if error.code == DISALLOWED_INTENTS:
            return str(discord.PrivilegedIntentsRequired(error.shard_id))
        raise
    # After an exception, `hold` pauses longer each time, because Discord limits logins.
    raise ConnectionError("Discord has ended the session")


async def main() -> str:
    async with interbot.open("state", invitation=os.environ.get("INVITATION")) as bot:
        while not (mistake := await bot.hold("discord", lambda: run_client(bot.counter("karma")))):
            await asyncio.sleep(RETRY_DELAY)
        return mistake


discord.utils.setup_logging()
sys.exit(asyncio.run(main()))
