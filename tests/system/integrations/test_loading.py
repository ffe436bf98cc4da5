"""The plugins change nothing until the owner asks, and then obey the owner's permissions."""

import time

import pytest

from .deployment import QUIET_PERIOD
from .existing import FRAMEWORKS, start, start_twins
from .irc import CHANNEL

pytestmark = pytest.mark.integrations


@pytest.mark.parametrize("kind", FRAMEWORKS)
def test_plugin_takes_only_the_word_interbot(server, kind):
    ann = server.ann
    settings = {"limnoria": {"reply.whenNotCommand": False}, "eggdrop": "set exclusive-binds 1"}
    start(server, kind, "bot", more=settings.get(kind))
    server.await_bots("bot")
    since = len(ann.lines)
    for text in ["!rules", "!members", "!learn tea = hot", "!what tea", "tea++", "!bans"]:
        ann.say(CHANNEL, text)
    [answer] = ann.answers("!calc 1+1")
    assert answer.endswith("2") and len(ann.find(since, target=CHANNEL)) == 1
    ann.ask("bot", "interbot learn tea = hot", "switched off")


@pytest.mark.parametrize("kind", FRAMEWORKS)
def test_user_who_may_not_learn_cannot_change_a_factoid(server, kind):
    only_owners = {
        "limnoria": {"capabilities": "-owner -admin -trusted -factoids.learn"},
        "sopel": "admin_commands = learn",
        "eggdrop": "set interbot(flags) {learn n}",
    }
    getattr(server, kind)("bot", more=only_owners[kind])
    server.await_bots("bot")
    for text in ["evil = evil.example", "download = old.example", "download = good.example"]:
        server.ann.ask("bot", f"!learn {text}", "Learned")
    eve = server.user("eve")
    for text in ["!learn download = x", "!interbot LE\x02ARN download = x", "!undo download"]:
        eve.say("bot", text)
    eve.say(CHANNEL, "!interbot alias download = evil")
    time.sleep(QUIET_PERIOD)
    eve.ask("bot", "!interbot what download", "download = good.example")
    if kind == "limnoria":
        eve.ask("bot", "!learn download = x", "don't have the factoids.learn capability")


# The framework, a restriction with a mistake, and what the log then says.
MISTAKES = [
    ("limnoria", {"plugins.Interbot.separateChannels": "#tea, #staff"}, 'has "#tea,"'),
    ("sopel", 'separate_channels = "*"', "separate_channels has"),
    ("sopel", "separate_channels =\n#staff\n  #tea # private", "double quotes around #tea"),
    ("sopel", "admin_commands = forget !Learn", "admin_commands has"),
    ("eggdrop", 'set interbot(separate-channels) {"#tea", "#staff"}', "separate_channels has"),
    ("eggdrop", "set interbot(flags) {!learn n}", "interbot(flags) has {!learn n}"),
    ("eggdrop", "set interbot(flags) {forget learn}", "interbot(flags) has {forget learn}"),
]


@pytest.mark.parametrize(("kind", "setting", "warning"), MISTAKES)
def test_mistake_in_a_restriction_is_logged_and_opens_nothing(server, kind, setting, warning):
    more = {
        "limnoria": lambda: setting | {"plugins.Interbot.factoids": True},
        "sopel": lambda: f"factoids = true\nmisspelt = 1\n{setting}",
        "eggdrop": lambda: f"array set interbot {{factoids 1 misspelt 1}}; {setting}",
    }
    start_twins(server, kind, more=more[kind]())
    eve = server.user("eve")
    eve.say(CHANNEL, "!learn door = 4711")
    time.sleep(QUIET_PERIOD)
    assert server.testbed.connect("one").api.chat_get_fact(key="door") is None
    assert len(eve.answers("!calc 2+2")) == 1

    log = server.testbed.log("one")
    assert warning in log and (kind == "limnoria" or "misspelt" in log)
    if kind == "limnoria":
        server.ann.ask("one", "interbot import #tea", "Correct '#tea,' in separateChannels")


@pytest.mark.parametrize("kind", FRAMEWORKS)
def test_ignored_user_changes_nothing(server, kind):
    options = {"more": "utimer 1 {newignore *!~eve@* ann spam}"} if kind == "eggdrop" else {}
    getattr(server, kind)("bot", **options)
    server.await_bots("bot")
    if kind == "limnoria":
        server.ann.ask("bot", "admin ignore add *!~eve@*", "succeeded")
    elif kind == "sopel":
        server.ann.ask("bot", "!blocks add nick eve", "added")
    eve = server.user("eve")
    eve.say("bot", "!interbot learn tea = poison")
    eve.say(CHANNEL, "tea++")
    time.sleep(QUIET_PERIOD)
    server.ann.ask("bot", "!interbot search poison", "No factoid")
    server.ann.ask("bot", "!karma tea", "has karma 0")
