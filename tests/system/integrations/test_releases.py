"""Repeats a few tests with the oldest releases that the pages name, and with `eggdrop -t`."""

import pytest

from . import test_bans, test_behaviours, test_limnoria, test_loading, test_notices, test_once
from .existing import FRAMEWORKS

pytestmark = pytest.mark.integrations

OLDEST_RELEASES = {"limnoria": "2023.1.28", "sopel": "8.0.1"}


@pytest.fixture(params=FRAMEWORKS)
def kind(request, testbed):
    if request.param == "eggdrop":
        testbed.eggdrop_has_console = True
    else:
        testbed.use_release(request.param, OLDEST_RELEASES[request.param])
    return request.param


def test_plugin_loads(server, kind):
    test_loading.test_plugin_takes_only_the_word_interbot(server, kind)


def test_one_bot_answers(testbed, kind):
    test_behaviours.test_each_kind_of_plugin_answers_once(testbed, kind)


def test_standby_takes_over(testbed, kind):
    test_once.check_takeovers(testbed, kind, only_faults=["muted", "killed"])


def test_refused_private_reply_is_passed_on(testbed, kind):
    test_once.test_standby_answers_if_a_private_reply_is_refused(testbed, kind, "g")


def test_stranger_is_no_owner(testbed, kind):
    test_notices.test_stranger_with_the_owners_nickname_is_no_owner(testbed, kind, "part and quit")


@pytest.mark.parametrize("kind", ["limnoria"], indirect=True)
def test_import_keeps_the_owners_settings(server, kind):
    test_limnoria.test_each_channel_sees_after_the_import_what_it_saw_before(server, "linked pair")


@pytest.mark.parametrize("kind", ["limnoria"], indirect=True)
def test_private_settings_stay_private(testbed, server, kind):
    test_limnoria.test_visitor_learns_no_address_and_no_secret_channel(testbed, server)


@pytest.mark.parametrize("kind", ["limnoria"], indirect=True)
def test_require_voice_applies(server, kind):
    test_limnoria.test_require_voice_applies_without_the_factoids_plugin(server)


@pytest.mark.parametrize("kind", ["limnoria", "eggdrop"], indirect=True)
def test_shared_bans_are_applied(testbed, server, kind):
    test_bans.test_channel_follows_the_safe_shared_bans(testbed, server, kind)
