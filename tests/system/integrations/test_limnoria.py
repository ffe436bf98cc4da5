"""Behaviour that only the Limnoria plugin has."""

import socket

import pytest

from testbed import until

from .irc import User

pytestmark = pytest.mark.integrations


def test_brackets_and_quotes_are_not_interpreted(server):
    server.limnoria("lim", plugins=["Utilities"])
    server.await_bots("lim")
    ann, text = server.ann, 'a[0] is [echo nested], and 5" | [is'
    assert ann.answers(f"!learn index = {text}") == ["ann: Learned `index`."]
    ann.ask("lim", "what index", f"index = {text}")
    # Limnoria's own commands and errors are unchanged.
    ann.ask("lim", "echo [echo nested] command", "nested command")
    ann.ask("lim", "echo [interbot invite]", "cannot be nested")
    ann.ask("lim", "help Interbot", "`interbot help` lists them")
    ann.ask("lim", "nonsense", "not a valid command")
    ann.ask("lim", "interbot nonsense", "`nonsense` is not a command")


def test_factoids_plugin_keeps_its_commands(server):
    server.limnoria("lim", plugins=["Factoids"])
    server.await_bots("lim")
    ann = server.ann
    assert ann.answers("!learn tea is local") == ["ann: The operation succeeded."]
    ann.ask("lim", "interbot learn tea = shared", "Learned `tea`.")
    ann.ask("lim", "whatis #tea tea", "local")
    assert ann.answers("!what tea") == ["ann: tea = shared"]


def test_nickname_within_the_word_interbot_does_not_address_the_bot(testbed, server):
    for bot in testbed.community("inter", "bot"):
        bot.close()
    server.limnoria("inter")
    server.limnoria("bot")
    server.await_bots("inter", "bot")
    until(lambda: "offline" not in server.ann.ask("bot", "members", '"inter"'))
    assert server.ann.answers("!interbot karma tea") == ["ann: `tea` has karma 0."]


def test_ignored_user_gets_no_answer(server):
    server.limnoria("lim")
    server.await_bots("lim")
    server.ann.ask("lim", "admin ignore add *!~eve@*", "succeeded")
    User(server.port, "eve").say("lim", "learn tea = poison")
    server.ann.ask("lim", "admin ignore list", "eve")
    server.ann.ask("lim", "interbot search poison", "No factoid")


def test_taken_port_is_reported_and_reload_recovers(testbed, server):
    ann = server.ann
    with socket.create_server(("127.0.0.1", 0)) as other:
        taken = f"127.0.0.1:{other.getsockname()[1]}"
        server.limnoria("lim", more={"plugins.Interbot.listen": taken})
        ann.expect(nick="lim", command="JOIN")
        assert "reload Interbot" in ann.ask("lim", "interbot status", taken)
    ann.ask("lim", f"config plugins.Interbot.listen {testbed.address('lim')}", "succeeded")
    for number in range(2):
        ann.ask("lim", "reload Interbot", "succeeded")
        ann.ask("lim", f"learn key{number} = value", "Learned")
    ann.ask("lim", "what key0", "key0 = value")
