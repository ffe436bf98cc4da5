"""The Matrix bot with a real Synapse."""

import asyncio
import http.server
import importlib.util
import json
import runpy
import signal
import sys
import threading
import time
import urllib.request
import uuid
from unittest import mock

import pytest

from testbed import TIMEOUT, is_listening, until

from .deployment import INTEGRATIONS, QUIET_PERIOD, count_voters

pytestmark = pytest.mark.integrations

PASSWORD = "secret"


def start_synapse(testbed):
    """Returns the URL of a homeserver that contacts no other."""
    for module in "nio", "synapse":
        if not importlib.util.find_spec(module):
            pytest.skip(f"not installed: the Python package {module}")
    port, unlimited = testbed.port("synapse"), {"per_second": 1000, "burst_count": 1000}
    resources = [{"names": ["client"]}]
    config = {
        "server_name": "localhost",
        "listeners": [
            {"port": port, "bind_addresses": ["127.0.0.1"], "type": "http", "resources": resources}
        ],
        "database": {"name": "sqlite3", "args": {"database": ":memory:"}},
        "signing_key": "ed25519 a_test " + "A" * 43,
        "macaroon_secret_key": "test",
        "report_stats": False,
        "trusted_key_servers": [],
        "federation_domain_whitelist": [],
        "enable_registration": True,
        "enable_registration_without_verification": True,
        "bcrypt_rounds": 4,
        "caches": {"sync_response_cache_duration": 0},
        "rc_message": unlimited,
        "rc_registration": unlimited,
        "rc_login": {"address": unlimited, "account": unlimited},
    }
    testbed.write("synapse", "config.yaml", json.dumps(config))
    testbed.start("synapse", sys.executable, "-m", "synapse.app.homeserver", "-c", "config.yaml")
    until(lambda: is_listening(port), timeout=300)
    return f"http://127.0.0.1:{port}"


class MatrixUser:
    """A new account."""

    def __init__(self, url, name):
        self._url, self._token = url, ""
        account = {"username": name, "password": PASSWORD, "auth": {"type": "m.login.dummy"}}
        self._token = self.request("POST", "register", account)["access_token"]

    def request(self, method, path, body=None):
        request = urllib.request.Request(
            f"{self._url}/_matrix/client/v3/{path}",
            data=None if body is None else json.dumps(body).encode(),
            headers={"Authorization": f"Bearer {self._token}"} if self._token else {},
            method=method,
        )
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request) as response:
            return json.load(response)

    def say(self, room, text):
        content = {"msgtype": "m.text", "body": text}
        self.request("PUT", f"rooms/{room}/send/m.room.message/{uuid.uuid4()}", content)

    def notices(self, room, contains=""):
        events = self.request("GET", f"rooms/{room}/messages?dir=f&limit=500")["chunk"]
        texts = [e["content"]["body"] for e in events if e["content"].get("msgtype") == "m.notice"]
        texts = [text.removeprefix("\u200b") for text in texts]
        return [text for text in texts if contains in text]

    def await_invitation(self, sender):
        """Returns the id of the room to which `sender` has invited this user."""

        def find():
            invitations = self.request("GET", "sync").get("rooms", {}).get("invite", {})
            return [room for room, state in invitations.items() if sender in json.dumps(state)]

        [room] = until(find)
        return room

    def accept_invitation(self, sender):
        room = self.await_invitation(sender)
        self.request("POST", f"join/{room}", {})
        return room


def start_bot(testbed, url, *options):
    """Starts the bot `mat`, which Ann owns."""
    testbed.start(
        "mat",
        *[sys.executable, INTEGRATIONS / "matrix/matrix_bot.py", "--homeserver", url],
        *["--user", "@mat:localhost", "--owner", "@ann:localhost", *options],
        env={"MATRIX_PASSWORD": PASSWORD},
    )


def test_creators_and_present_moderators_are_trusted(testbed):
    url = start_synapse(testbed)
    _, _, cleo, dan = [MatrixUser(url, name) for name in ["ann", "mat", "cleo", "dan"]]

    def create(**options):
        return cleo.request("POST", "createRoom", {"preset": "public_chat", **options})["room_id"]

    def set_levels(room, users):
        cleo.request("PUT", f"rooms/{room}/state/m.room.power_levels", {"users": users})

    def is_trusted(user, room):
        key = uuid.uuid4().hex
        user.request("POST", f"join/{room}", {})
        for command in f"learn {key} = hot", f"lock {key}", f"what {key}":
            user.say(room, f"!{command}")
        until(lambda: user.notices(room, f"{key} = hot"))
        return bool(user.notices(room, f"Locked `{key}`"))

    plain, old = create(), create(room_version="11")
    upgrade = {"new_version": "12", "additional_creators": ["@dan:localhost"]}
    path = f"rooms/{create(room_version='11')}/upgrade"
    upgraded = cleo.request("POST", path, upgrade)["replacement_room"]
    set_levels(plain, {"@dan:localhost": 50})
    start_bot(testbed, url, "--room", plain, "--room", old, "--room", upgraded)
    until(lambda: "is running" in testbed.log("mat"))
    assert is_trusted(cleo, plain) and is_trusted(dan, plain) and is_trusted(dan, upgraded)

    set_levels(plain, {})
    set_levels(old, {})
    assert not is_trusted(dan, plain) and not is_trusted(cleo, old)


def test_commands_of_an_outage_are_answered_once_and_those_before_a_start_are_not(testbed):
    url = start_synapse(testbed)
    ann, _ = MatrixUser(url, "ann"), MatrixUser(url, "mat")
    room = ann.request("POST", "createRoom", {"preset": "public_chat"})["room_id"]

    for starts, key in enumerate(["tea", "milk"], 1):
        ann.say(room, "!learn old = from before the start")
        start_bot(testbed, url, "--room", room)
        until(lambda starts=starts: testbed.log("mat").count("is running") == starts)
        process = testbed.processes["mat"]
        process.send_signal(signal.SIGSTOP)
        # The first message ends the open sync, and the others fill more than a page.
        for text in ["hello", "hello", f"!learn {key} = hot", *120 * ["chatter"], f"!what {key}"]:
            ann.say(room, text)
        process.send_signal(signal.SIGCONT)
        until(lambda key=key: ann.notices(room, f"{key} = hot"))
        process.terminate()
        process.wait(TIMEOUT)
    assert ann.notices(room) == ["Learned `tea`.", "tea = hot", "Learned `milk`.", "milk = hot"]


def test_chatter_is_no_command_although_the_group_has_since_shrunk_to_two(testbed):
    url = start_synapse(testbed)
    ann, mat, bob = [MatrixUser(url, name) for name in ["ann", "mat", "bob"]]
    invited = {"preset": "private_chat", "invite": ["@mat:localhost", "@bob:localhost"]}
    room = ann.request("POST", "createRoom", invited)["room_id"]
    for user in mat, bob:
        user.request("POST", f"join/{room}", {})
    start_bot(testbed, url)
    until(lambda: "is running" in testbed.log("mat"))
    ann.say(room, "!learn tea = hot")
    until(lambda: ann.notices(room, "Learned"))

    testbed.processes["mat"].send_signal(signal.SIGSTOP)
    for text in "hello", "hello", "forget tea":
        ann.say(room, text)
    bob.request("POST", f"rooms/{room}/leave", {})
    ann.say(room, "!karma tea")
    testbed.processes["mat"].send_signal(signal.SIGCONT)
    until(lambda: ann.notices(room, "karma"))
    assert not ann.notices(room, "Forgot")


def test_fact_from_matrix_is_answered_once_on_each_network(testbed, server):
    url, irc_bots = start_synapse(testbed), testbed.community("egg", "tea", "mat")
    for bot in irc_bots:
        bot.close()
    ann = MatrixUser(url, "ann")
    room = ann.request("POST", "createRoom", {"preset": "public_chat"})["room_id"]
    ann.say(room, "!learn old = from before the start")
    server.eggdrop("egg")
    server.irc_bot("tea")
    # `mat` is a member already, and `new` starts alone.
    for name in ["mat", "new"]:
        MatrixUser(url, name)
        testbed.data_dir(name).parent.mkdir(parents=True, exist_ok=True)
        testbed.start(
            name,
            *[sys.executable, INTEGRATIONS / "matrix/matrix_bot.py", "--homeserver", url],
            *["--user", f"@{name}:localhost", "--owner", "@ann:localhost", "--room", room],
            *["--listen", testbed.address(name), "--data-dir", testbed.data_dir(name)],
            env={"MATRIX_PASSWORD": PASSWORD},
        )
    with_new = ann.accept_invitation("@new:localhost")
    # After a declined invitation, the bot creates another room when it needs one.
    ann.request("POST", f"rooms/{ann.await_invitation('@mat:localhost')}/leave", {})
    server.await_bots("egg", "tea")

    # An invitation that is requested in public is sent in private.
    ann.say(room, "mat: invite voter")
    with_mat = ann.accept_invitation("@mat:localhost")
    [invitation] = until(lambda: ann.notices(with_mat, "ibot1"))
    ann.say(with_new, f"join {invitation}")
    server.ann.ask("tea", "!vote 3 yes", "votes yes")
    until(lambda: ann.notices(with_new, "has moved"))
    new = testbed.connect("new")
    until(lambda: count_voters(new) == 4)

    ann.say(room, "!learn tea = hot 🍵")
    until(lambda: ann.notices(room))
    server.ann.ask("egg", "!what tea", "hot")
    assert server.ann.answers("!what tea") == ["ann: tea = hot 🍵"]
    ann.say(room, "!what tea")
    until(lambda: ann.notices(room, "hot"))
    time.sleep(QUIET_PERIOD)
    assert ann.notices(room) == ["Learned `tea`.", "tea = hot 🍵"]


# The example, with a feed of three items for its last room.
FEED_BOT = """
import asyncio, runpy, sys
import interbot

async def announce(api, room):
    for item in "tea", "milk", "toast":
        while not await api.chat_say_once(network="matrix", channel=room, key=item, text=item):
            await asyncio.sleep(1)
    print("announced all", flush=True)

def chat_open(api, config, original=interbot.Api.chat_open):
    events = original(api, config=config)
    api.feed = asyncio.create_task(announce(api, sys.argv[-1]))
    return events

interbot.Api.chat_open = chat_open
runpy.run_path(sys.argv.pop(1), run_name="__main__")
"""


def test_line_that_the_homeserver_refuses_is_said_by_another_bot(testbed):
    url = start_synapse(testbed)
    ann = MatrixUser(url, "ann")
    levels = {"users": {"@mute:localhost": -1}}
    options = {"preset": "public_chat", "power_level_content_override": levels}
    room = ann.request("POST", "createRoom", options)["room_id"]
    mute, mat = testbed.community("mute", "mat")

    def start(name, bot):
        bot.close()
        MatrixUser(url, name)
        testbed.start(
            name,
            *[sys.executable, "-c", FEED_BOT, INTEGRATIONS / "matrix/matrix_bot.py"],
            *["--homeserver", url, "--user", f"@{name}:localhost", "--owner", "@ann:localhost"],
            *["--listen", testbed.address(name), "--data-dir", testbed.data_dir(name)],
            *["--room", room],
            env={"MATRIX_PASSWORD": PASSWORD},
        )

    start("mute", mute)
    until(lambda: "Cannot send a message" in testbed.log("mute"))
    start("mat", mat)
    until(lambda: all("announced all" in testbed.log(name) for name in ["mute", "mat"]))
    assert ann.notices(room) == ["tea", "milk", "toast"]


def test_failed_creation_of_a_private_room_is_tried_again():
    nio = pytest.importorskip("nio")
    responses = [nio.RoomCreateError("overloaded"), nio.RoomCreateResponse("!new:localhost")]
    client = mock.Mock(rooms={}, room_create=mock.AsyncMock(side_effect=responses))
    module = runpy.run_path(str(INTEGRATIONS / "matrix/matrix_bot.py"))
    bot = module["MatrixBot"](client, mock.Mock(), [])
    rooms = [asyncio.run(bot.private_room("@ann:localhost")) for _ in range(3)]
    assert rooms == [None, "!new:localhost", "!new:localhost"]


@pytest.mark.parametrize(
    ("statuses", "requests"), [([502, None, 200], 3), ([403], 1), (20 * [500], 10)]
)
def test_send_is_repeated_with_its_transaction_id_unless_it_is_refused(statuses, requests):
    nio, aiohttp = pytest.importorskip("nio"), pytest.importorskip("aiohttp")

    def outcome(status):
        response = nio.RoomSendResponse("$1", "!a:b") if status == 200 else nio.RoomSendError("no")
        response.transport_response = mock.Mock(status=status)
        return response if status else aiohttp.ClientPayloadError()

    client = mock.Mock(room_send=mock.AsyncMock(side_effect=map(outcome, statuses)))
    module = runpy.run_path(str(INTEGRATIONS / "matrix/matrix_bot.py"))
    with mock.patch("asyncio.sleep"):
        asyncio.run(module["MatrixBot"](client, mock.AsyncMock(), []).send("!a:b", "tea"))
    transactions = [call.args[3] for call in client.room_send.call_args_list]
    assert transactions[0] and transactions == requests * transactions[:1]


def test_stalled_send_holds_up_only_its_own_room():
    pytest.importorskip("nio")
    started = []

    async def room_send(room, _type, content, _transaction):
        started.append(content["body"])
        await asyncio.Event().wait()

    async def events():
        for room, text in ("!a", "first"), ("!a", "second"), ("!b", "other"):
            yield mock.Mock(type="say", private=False, target=room, text=text)
        await asyncio.sleep(0.1)

    module = runpy.run_path(str(INTEGRATIONS / "matrix/matrix_bot.py"))
    bot = module["MatrixBot"](mock.Mock(room_send=room_send), mock.AsyncMock(), [])
    asyncio.run(asyncio.wait_for(bot.serve(events()), 5))
    assert started == ["first", "other"]


def test_bot_backs_off_after_errors_and_exits_when_it_is_signed_out(testbed):
    pytest.importorskip("nio")
    synced = 200, '{"next_batch": "1"}'
    failed = 502, "Bad Gateway"
    cut_short = 200, "{", 100
    malformed = 200, '{"next_batch": "2", "rooms": {"join": {"!a:b": {"timeline": 7}}}}'
    signed_out = 401, '{"errcode": "M_UNKNOWN_TOKEN", "error": "Invalid access token"}'
    # The bot has started after two successful syncs.
    responses = iter([failed, synced, synced, cut_short, malformed, synced, failed])
    times = []

    class Homeserver(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            self.rfile.read(int(self.headers["Content-Length"]))
            login = {"user_id": "@mat:localhost", "device_id": "interbot", "access_token": "x"}
            self.respond(200, json.dumps(login if "login" in self.path else {"room_id": "!a:b"}))

        def do_GET(self):
            times.append(time.monotonic())
            self.respond(*next(responses, signed_out))

        def respond(self, status, body, missing=0):
            self.send_response(status)
            self.send_header("Content-Length", str(len(body) + missing))
            self.end_headers()
            self.wfile.write(body.encode())

    homeserver = testbed.enter_context(http.server.HTTPServer(("127.0.0.1", 0), Homeserver))
    threading.Thread(target=homeserver.serve_forever, daemon=True).start()
    testbed.callback(homeserver.shutdown)
    start_bot(testbed, f"http://127.0.0.1:{homeserver.server_port}")

    until(lambda: len(times) >= 8)
    for index, pause in {0: 1, 3: 1, 4: 2, 6: 1}.items():
        assert times[index + 1] - times[index] >= pause
    assert testbed.processes["mat"].wait(TIMEOUT) == 1
    assert len(times) == 8
    assert "signed out" in testbed.log("mat") and "Traceback" not in testbed.log("mat")
