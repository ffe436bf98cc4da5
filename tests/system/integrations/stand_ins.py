"""Local stand-ins for as much of Discord and Telegram as the standby examples use.

Each copy of a bot has its own URL, which ends with its name, so that a test can tell them apart.
"""

import asyncio
import itertools
import json
import shutil
import subprocess
import sys
import threading
from pathlib import Path

import pytest

from testbed import ROOT, TIMEOUT, require

from .deployment import INTEGRATIONS


class StandIn:
    """An HTTP server on a thread of its own.

    Attributes:
        connected: The copies that wait for messages, by name.
        answers: What they have sent, as pairs of a name and a text.
    """

    def __init__(self, testbed):
        self.testbed, self.connected, self.answers = testbed, {}, []
        self.web, self.url = pytest.importorskip("aiohttp.web"), f"http://{testbed.address('api')}"
        self.ids = itertools.count(100)
        self._cut_off, self._transports = (), []
        self._loop = asyncio.new_event_loop()
        threading.Thread(target=self._loop.run_forever, daemon=True).start()
        testbed.callback(self._loop.call_soon_threadsafe, self._loop.stop)
        application = self.web.Application()
        application.router.add_route("*", "/{name}/{path:.*}", self._accept)
        runner = self.web.AppRunner(application, handler_cancellation=True, shutdown_timeout=1)
        self._run(runner.setup())
        testbed.callback(lambda: self._run(runner.cleanup()))
        self._run(self.web.TCPSite(runner, "127.0.0.1", testbed.port("api")).start())

    def praise(self, thing):
        """Sends a user's command."""
        self._run(self.deliver(thing))

    def cut_off(self, *names):
        """Resets all connections of these copies, until the next call."""
        self._cut_off = names
        for name, transport in self._transports:
            if name in names:
                self._loop.call_soon_threadsafe(transport.abort)

    async def _accept(self, request):
        name = request.match_info["name"]
        if name in self._cut_off:
            request.transport.abort()
            return self.web.Response()
        self._transports.append((name, request.transport))
        return await self.handle(request)

    def respond(self, value, status=200):
        # discord.py does not accept a `charset`.
        body = json.dumps(value).encode()
        return self.web.Response(body=body, status=status, content_type="application/json")

    def _run(self, coroutine):
        return asyncio.run_coroutine_threadsafe(coroutine, self._loop).result(TIMEOUT)


class Discord(StandIn):
    """The gateway sends each message to all sessions, and keeps none."""

    DISPATCH, IDENTIFY, HELLO = 0, 2, 10
    USER = {"id": "1", "username": "ann", "discriminator": "0", "avatar": None}
    BOT = USER | {"id": "2", "username": "teabot", "bot": True}
    LAUNCHER = """
import runpy, signal, sys, discord, yarl
# A shell's background jobs inherit an ignored SIGINT.
signal.signal(signal.SIGINT, signal.default_int_handler)
discord.http.Route.BASE = sys.argv[1]
discord.gateway.DiscordWebSocket.DEFAULT_GATEWAY = yarl.URL(sys.argv[1]) / "gateway"
runpy.run_path(sys.argv[2])
"""

    def __init__(self, testbed):
        pytest.importorskip("discord")
        # With this code, the gateway refuses a login.
        self.close_code = None
        super().__init__(testbed)

    def start(self, name, env):
        arguments = self.LAUNCHER, f"{self.url}/{name}", INTEGRATIONS / "standby/discord_bot.py"
        env = {"DISCORD_TOKEN": "secret"} | env
        self.testbed.start(name, sys.executable, "-c", *arguments, env=env)

    async def deliver(self, thing):
        message = self._message(self.USER, f"!praise {thing}")
        for socket in list(self.connected.values()):
            await self._dispatch(socket, "MESSAGE_CREATE", message)

    async def handle(self, request):
        name = request.match_info["name"]
        match request.match_info["path"]:
            case "gateway":
                return await self._serve_session(name, request)
            case _ if request.headers["Authorization"] != "Bot secret":
                return self.respond({"code": 0, "message": "401: Unauthorized"}, 401)
            case "users/@me":
                return self.respond(self.BOT)
            case "oauth2/applications/@me":
                texts = dict.fromkeys(["name", "description", "icon", "verify_key"], "")
                flags = dict.fromkeys(["bot_public", "bot_require_code_grant"], False)
                return self.respond({"id": "2", "owner": self.USER, **texts, **flags})
            case "channels/3/messages":
                text = (await request.json())["content"]
                self.answers.append((name, text))
                return self.respond(self._message(self.BOT, text))

    async def _serve_session(self, name, request):
        socket = self.web.WebSocketResponse()
        await socket.prepare(request)
        # No test lasts until a heartbeat is due.
        await socket.send_json({"op": self.HELLO, "d": {"heartbeat_interval": 3_600_000}})
        try:
            async for frame in socket:
                if frame.json()["op"] == self.IDENTIFY:
                    if self.close_code:
                        await socket.close(code=self.close_code)
                        break
                    session = {"session_id": name, "resume_gateway_url": str(request.url)}
                    await self._dispatch(
                        socket, "READY", session | {"user": self.BOT, "guilds": []}
                    )
                    self.connected[name] = socket
        finally:
            self.connected.pop(name, None)
        return socket

    async def _dispatch(self, socket, event, data):
        await socket.send_json({"op": self.DISPATCH, "s": next(self.ids), "t": event, "d": data})

    def _message(self, author, text):
        id = str(next(self.ids))
        return {"id": id, "type": 0, "channel_id": "3", "author": author, "content": text}


class Telegram(StandIn):
    """An update is kept until a poll confirms it. A new poll ends the previous one with 409."""

    def __init__(self, testbed):
        require("npm")
        grammy = Path(__file__).resolve().parent / "grammy/node_modules/grammy"
        if not grammy.exists():
            pytest.skip("not installed: grammy")
        source, package = ROOT / "crates/interbot-cli/npm", testbed.root / "node_modules/interbot"
        build = ["npm", "run", "--silent", "build", "--", "--outDir", package / "dist"]
        subprocess.run(build, cwd=source, check=True)
        shutil.copy(source / "package.json", package)
        package.with_name("grammy").symlink_to(grammy)
        self._example = shutil.copy(INTEGRATIONS / "standby/telegram_bot.mjs", testbed.root)
        self._updates = []
        super().__init__(testbed)

    def start(self, name, env):
        env = {"TELEGRAM_TOKEN": "2:secret", "TELEGRAM_API": f"{self.url}/{name}"} | env
        self.testbed.start(name, "node", self._example, env=env)

    async def deliver(self, thing):
        command = {"type": "bot_command", "offset": 0, "length": len("/praise")}
        message = {"chat": {"id": 3}, "text": f"/praise {thing}", "entities": [command]}
        self._updates.append({"update_id": next(self.ids), "message": message})
        self._end_poll(self._ok(self._updates))

    async def handle(self, request):
        name, params = request.match_info["name"], await request.json()
        match request.match_info["path"].removeprefix("bot2:secret/"):
            case "getMe":
                return self._ok({"id": 2, "is_bot": True, "username": "teabot"})
            case "deleteWebhook":
                return self._ok(True)
            case "getUpdates":
                return await self._poll(name, params)
            case "sendMessage":
                self.answers.append((name, params["text"]))
                return self._ok({"message_id": next(self.ids)})

    async def _poll(self, name, params):
        conflict = {"ok": False, "error_code": 409, "description": "Conflict"}
        self._end_poll(self.respond(conflict, 409))
        self._updates = [item for item in self._updates if item["update_id"] >= params["offset"]]
        if self._updates or not params.get("timeout"):
            return self._ok(self._updates)
        response = self.connected[name] = asyncio.Future()
        try:
            return await asyncio.wait_for(response, params["timeout"])
        except TimeoutError:
            return self._ok([])
        finally:
            if self.connected.get(name) is response:
                del self.connected[name]

    def _end_poll(self, response):
        if self.connected and not (poll := self.connected.popitem()[1]).done():
            poll.set_result(response)

    def _ok(self, result):
        return self.respond({"ok": True, "result": result})
