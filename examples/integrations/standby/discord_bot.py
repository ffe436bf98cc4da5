"""A discord.py bot with a standby: of all its copies, one is connected. See README.md."""

import asyncio
import os
import sys

import discord

import interbot

TOKEN = os.environ["DISCORD_TOKEN"]


async def run_client(karma: interbot.Counter) -> str | None:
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
            await client.start(TOKEN)
    except (discord.LoginFailure, discord.PrivilegedIntentsRequired) as error:
        # `hold` would try again, but only the owner can correct these.
        return str(error)


async def main() -> str | None:
    async with interbot.open("state", invitation=os.environ.get("INVITATION")) as bot:
        return await bot.hold("discord", lambda: run_client(bot.counter("karma")))


discord.utils.setup_logging()
sys.exit(asyncio.run(main()))
