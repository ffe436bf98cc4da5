"""The Sopel plugin."""

import re

import pytest

from testbed import until

from .deployment import INTEGRATIONS, QUIET_PERIOD
from .existing import start

pytestmark = pytest.mark.integrations


def test_two_sopels_join_share_data_and_answer_once(testbed, server):
    readme = (INTEGRATIONS / "sopel/README.md").read_text()
    quotes, _ = re.findall("```python\n(.*?)```", readme, re.DOTALL)
    for name in ("sop", "elp"):
        testbed.write(name, "plugins/quotes.py", quotes)
        server.sopel(name)
    server.await_bots("sop", "elp")
    ann = server.ann
    ann.ask("sop", "learn tea = hot", "Learned")
    invitation = ann.ask("sop", "interbot invite", "ibot1")
    ann.expect(ann.say("elp", f"interbot join {invitation}"), "has moved", nick="elp")
    ann.ask("elp", "what tea", "tea = hot")

    assert ann.answers("!what tea") == ["ann: tea = hot"]
    for total in (1, 2):
        assert ann.answers("oolong++") == [f"ann: `oolong` now has karma {total}."]
    assert ann.answers("!addquote") == ["ann: Usage: addquote TEXT"]
    [added] = ann.answers("!addquote milk first")
    for name in ("sop", "elp"):
        log = testbed.connect(name).log("quotes", "#tea")
        assert added == f"ann: Added quote {until(log.random).id}." and log.len() == 1


def test_sopel_and_limnoria_answer_once_and_other_plugins_keep_their_commands(testbed, server):
    for bot in testbed.community("sop", "lim"):
        bot.close()
    local = "@plugin.command('search')\ndef search(bot, trigger): bot.say('local search')"
    testbed.write("sop", "plugins/local.py", f"from sopel import plugin\n{local}")
    server.sopel("sop")
    server.limnoria("lim")
    server.await_bots("sop", "lim")
    ann = server.ann
    until(lambda: "offline" not in ann.ask("sop", "interbot members", '"lim"'))
    nicks = testbed.connect("sop").per_author("chat-nicks")
    until(lambda: nicks.len() == 2)
    assert [entry.key for entry in nicks.scan()] == ["teanet", "teanet"]
    assert ann.answers("!learn tea = hot") == ["ann: Learned `tea`."]
    ann.ask("sop", "!search tea", "local search")
    assert not ann.find(contains="Found")
    assert ann.answers("sop: search tea") == ["ann: Found `tea`."]
    ann.ask("sop", "!reload interbot", "done")
    ann.ask("sop", "what tea", "tea = hot")


def test_sopel_that_regains_its_nickname_tells_the_other_bots_at_once(testbed, server):
    ghost = server.user("sop")
    start(server, "sopel", "sop")
    server.await_bots("sop_")
    nicks = testbed.connect("sop").per_author("chat-nicks")

    ghost.quit()
    server.ann.expect(nick="sop_", command="NICK")
    # The periodic report comes later.
    until(lambda: [entry.value for entry in nicks.scan()] == ["sop"], QUIET_PERIOD)


def test_sopel_that_is_too_old_logs_the_reason_and_works_without_the_plugin(testbed, server):
    testbed.use_release("sopel", "8.0.0")
    server.sopel("sop", plugins=["calc"])
    server.ann.expect(nick="sop", command="JOIN")
    assert "this plugin needs Sopel 8.0.1 or newer" in testbed.log("sop")

    server.ann.ask("sop", "!reload", "done")
    server.ann.ask("sop", "!calc 6*7", "42")
