"""The Python member of the community in test_installed.py. The argument is its invitation."""

import asyncio
import sys

import interbot


async def main() -> None:
    async with interbot.open(
        "python-state", name="python", listen="127.0.0.1:0", invitation=sys.argv[1]
    ) as bot:

        @bot.command("greet")
        def greet(caller: interbot.types.NamedBot, text: str) -> str:
            return f"python answers {text} from {caller.name}"

        while (await bot.status()).status != "voter":
            await asyncio.sleep(0.1)
        events = await bot.events()
        print("voter", flush=True)
        async for event in events:
            if isinstance(event, interbot.types.ProposedEvent):
                await bot.vote(event.proposal, "yes")
            elif isinstance(event, interbot.types.DecidedEvent):
                voters = sorted(voter.name for voter in event.proposal.yes)
                print(event.proposal.outcome, "by", " and ".join(voters))
                break

        counter = bot.counter("polyglot")
        await counter.add("bots")
        while await counter.get("bots") < 3:
            await asyncio.sleep(0.1)
        for callee in ("rust", "node"):
            print(await bot.call("greet", "hello", on=callee), flush=True)
        await asyncio.to_thread(sys.stdin.read)


asyncio.run(main())
