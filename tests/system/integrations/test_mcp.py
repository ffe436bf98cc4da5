"""The MCP server with the MCP client library, over standard I/O."""

import asyncio
import os
import subprocess
import sys

import pytest

from testbed import TIMEOUT, until

from .deployment import INTEGRATIONS

pytestmark = pytest.mark.integrations

SCRIPT = str(INTEGRATIONS / "mcp/mcp_server.py")


@pytest.fixture
def mcp():
    return pytest.importorskip("mcp")


def client(mcp, data_dir):
    arguments, environment = [SCRIPT, str(data_dir)], dict(os.environ)
    return mcp.Client(
        mcp.StdioServerParameters(command=sys.executable, args=arguments, env=environment)
    )


async def use(client, tool, **arguments):
    result = await client.call_tool(tool, arguments)
    assert not result.is_error, result.content
    return result.structured_content


async def eventually(client, tool, **arguments):
    while not (result := await use(client, tool, **arguments)):
        await asyncio.sleep(0.1)
    return result


def test_two_models_share_data_messages_commands_and_claims(mcp, testbed):
    _, bob_bot = testbed.community("ann", "bob")
    bob_bot.register("weather", lambda caller, place: f"rain in {place}", help="the forecast")
    bob_bot.api.chat_learn(key="tea", text="hot")

    async def scenario():
        async with (
            client(mcp, testbed.data_dir("ann")) as ann,
            client(mcp, testbed.data_dir("bob")) as bob,
        ):
            await use(ann, "learn_fact", key="plan", text="boil water")
            assert await eventually(bob, "search_facts", query="plan") == {"plan": "boil water"}
            assert await eventually(ann, "search_facts", query="HOT") == {"tea": "hot"}

            for text in ["first", "second"]:
                await use(ann, "send_message", to="bob", text=text)
            for text in ["first", "second"]:
                assert await eventually(bob, "receive_message") == {"from": "ann", "text": text}
            assert await use(bob, "receive_message", wait_seconds=0.5) == {}

            result = await use(ann, "call_command", member="bob", command="weather", text="Rome")
            assert result == {"result": "rain in Rome"}
            assert "the forecast" in str(await use(bob, "members"))
            failure = await ann.call_tool("send_message", {"to": "eve", "text": "hello"})
            assert failure.is_error and "eve" in failure.content[0].text

            assert await use(ann, "claim_task", task="report") == {"result": True}
            rival = asyncio.create_task(use(bob, "claim_task", task="report"))
            await asyncio.sleep(2)
            assert not rival.done()
            await use(ann, "finish_task", task="report")
            assert await rival == {"result": False}

            # A claim passes on when its holder's model disconnects.
            async with client(mcp, testbed.data_dir("ann")) as short_lived:
                assert await use(short_lived, "claim_task", task="review") == {"result": True}
            assert await use(bob, "claim_task", task="review") == {"result": True}

    asyncio.run(asyncio.wait_for(scenario(), 2 * TIMEOUT))


def test_wait_of_zero_returns_a_waiting_message(mcp, testbed):
    ann_bot, bob_bot = testbed.community("ann", "bob")
    # The bot has to load the long one from its disk.
    texts = ["short", "long" * 10_000]
    with bob_bot.inbox() as inbox:
        for text in texts:
            ann_bot.send("bob", text)
            assert next(inbox).body == text

    async def scenario():
        async with client(mcp, testbed.data_dir("bob")) as bob:
            return [await use(bob, "receive_message", wait_seconds=0) for _ in range(3)]

    results = asyncio.run(asyncio.wait_for(scenario(), TIMEOUT))
    assert [result.get("text") for result in results] == [*texts, None]


def test_claim_is_lost_at_a_restart_of_its_bot(mcp, testbed):
    ann_bot, _ = testbed.community("ann", "bob")

    async def scenario():
        async with (
            client(mcp, testbed.data_dir("ann")) as ann,
            client(mcp, testbed.data_dir("bob")) as bob,
        ):
            for task in "report", "report", "review":
                assert await use(ann, "claim_task", task=task) == {"result": True}
            ann_bot.close()
            assert await use(bob, "claim_task", task="report") == {"result": True}
            restarted = testbed.open("ann")
            until(lambda: restarted.status().links)

            again = asyncio.create_task(use(ann, "claim_task", task="report"))
            await asyncio.sleep(2)
            await use(bob, "finish_task", task="report")
            assert await again == {"result": False}

            failure = await ann.call_tool("finish_task", {"task": "review"})
            assert failure.is_error and "lost its claim" in failure.content[0].text

    asyncio.run(asyncio.wait_for(scenario(), 2 * TIMEOUT))


def test_server_works_again_after_a_long_outage_of_its_bot(mcp, testbed):
    [bot] = testbed.community("ann")

    async def scenario():
        async with client(mcp, testbed.data_dir("ann")) as ann:
            await use(ann, "learn_fact", key="tea", text="hot")
            bot.close()
            # This waits until the connection gives up.
            failure = await ann.call_tool("members", {})
            assert failure.is_error and "no bot is running" in failure.content[0].text

            testbed.open("ann")
            assert await use(ann, "search_facts") == {"tea": "hot"}

    asyncio.run(asyncio.wait_for(scenario(), 2 * TIMEOUT))


def test_server_without_running_bot_says_how_to_start_one(mcp, testbed):
    result = subprocess.run([sys.executable, SCRIPT, testbed.root], capture_output=True, text=True)
    assert result.returncode == 1 and "interbot run" in result.stderr
