"""How `irc_bot` logs in, with InspIRCd and Atheme."""

import base64
import signal
import socket

import pytest

from testbed import TIMEOUT, until

from .irc import NOBODY, InspIrcd

pytestmark = pytest.mark.integrations

SECRET = "hunter4711"


class ServerWithServices(InspIrcd):
    def __init__(self, testbed, mechanism="plain"):
        port = testbed.port("services")
        settings = f"""
            <module name="cap"> <module name="spanningtree"> <module name="conn_waitpong">
            <module name="sasl"> <sasl target="services.example.org" requiressl="no">
            <module name="alias">
            <alias text="NICKSERV" replace="SQUERY NickServ :$2-" requires="NickServ" uline="yes">
            <bind address="127.0.0.1" port="{port}" type="servers">
            <link name="services.example.org" ipaddr="127.0.0.1" port="1" sendpass="x" recvpass="x">
            <uline server="services.example.org">
        """
        super().__init__(testbed, more=settings)

        modules = ["protocol/inspircd", "backend/opensex", "crypto/pbkdf2v2"]
        modules += ["nickserv/main", "nickserv/register", "nickserv/identify"]
        modules += ["saslserv/main", f"saslserv/{mechanism}"] if mechanism else []
        testbed.write(
            "atheme",
            "atheme.conf",
            "".join(f'loadmodule "modules/{name}";\n' for name in modules)
            + f"""
            serverinfo {{
                name = "services.example.org"; numeric = "00A"; desc = "test"; netname = "TeaNet";
                adminname = "ann"; adminemail = "ann@example.org"; auth = none;
            }};
            uplink "irc.example.org" {{ host = "127.0.0.1"; port = {port}; password = "x"; }};
            """,
        )
        directory = testbed.root / "atheme"
        directory.chmod(0o777)
        options = ["-n", "-c", directory / "atheme.conf", "-D", directory]
        options += ["-l", directory / "own.log", "-p", directory / "pid"]
        testbed.start("atheme", "atheme-services", *options, user=NOBODY, group=NOBODY)
        until(lambda: self.whois("NickServ", "311"))

    def whois(self, nick, numeric):
        since = len(self.ann.lines)
        self.ann.run(f"WHOIS {nick}")
        return self.ann.find(since, command=numeric)

    def register(self, account, password):
        user = self.user(account, channel=None)
        user.say("NickServ", f"REGISTER {password} {account}@example.org")
        user.expect(command="900")
        user.quit()

    def await_login(self, nick, account):
        [line] = until(lambda: self.whois(nick, "330"))
        assert line.text.split()[1] == account


def test_sasl_logs_in_under_any_nickname_and_after_a_reconnection(testbed):
    server = ServerWithServices(testbed)
    server.register("kettle", SECRET)
    server.user("bot", channel=None)
    # From now on the server refuses users who have not logged in with SASL.
    oper = server.operator()
    config = testbed.root / "inspircd/inspircd.conf"
    classes = """<connect allow="*" registered="no" resolvehostnames="no" threshold="999">
        <connect name="bots" registered="yes" requireaccount="yes" """
    config.write_text(config.read_text().replace('<connect name="bots" ', classes))
    oper.run("REHASH")
    oper.expect(contains="rehashed")

    server.irc_bot("bot", more=f"account = 'kettle'\nnickserv_password = '{SECRET}'")
    server.await_login("bot_", "kettle")
    oper.run("KILL bot_ :bye")
    server.await_login("bot_", "kettle")
    assert "Cannot" not in testbed.log("bot") and SECRET not in testbed.log("bot")


@pytest.mark.parametrize(("length", "sizes"), [(295, [400, 1]), (600, [400, 400, 8])])
def test_long_password_is_sent_in_chunks_and_not_to_nickserv(testbed, server, length, sizes):
    """Atheme accepts no password that is long enough, so the test plays the server."""
    listener = testbed.enter_context(socket.create_server(("127.0.0.1", 0)))
    listener.settimeout(TIMEOUT)
    server.port = listener.getsockname()[1]
    password = length * "x"
    server.irc_bot("bot", more=f"nickserv_password = '{password}'")

    link = testbed.enter_context(listener.accept()[0])
    link.settimeout(TIMEOUT)
    link.sendall(b"CAP * ACK :sasl \r\nAUTHENTICATE +\r\n903 bot :ok\r\n422 bot :no\r\nERROR x\r\n")
    lines = [line.split() for line in link.makefile()]
    _, *chunks = [words[1] for words in lines if words[0] == "AUTHENTICATE"]
    assert [len(chunk) for chunk in chunks] == sizes
    assert base64.b64decode("".join(chunks).removesuffix("+")) == f"\0bot\0{password}".encode()
    assert lines[-2:] == [["CAP", "END"], ["JOIN", "#tea"]]


@pytest.mark.parametrize("mechanism", [None, "authcookie"])
def test_nickserv_replaces_sasl_plain(testbed, mechanism):
    server = ServerWithServices(testbed, mechanism)
    server.register("kettle", SECRET)
    server.irc_bot("bot", more=f"account = 'kettle'\nnickserv_password = '{SECRET}'")
    server.await_login("bot", "kettle")
    assert not mechanism or "the server lacks PLAIN" in testbed.log("bot")


def test_failed_login_is_explained_and_the_bot_joins(testbed):
    server = ServerWithServices(testbed)
    server.register("bot", "another")
    server.irc_bot("bot", more=f"nickserv_password = '{SECRET}'")
    server.await_bots("bot")
    assert "Cannot log in as bot with SASL: SASL authentication failed" in testbed.log("bot")
    assert SECRET not in testbed.log("bot")


def test_silent_services_do_not_keep_the_bot_out(testbed):
    server = ServerWithServices(testbed)
    testbed.processes["atheme"].send_signal(signal.SIGSTOP)
    server.irc_bot("bot", more=f"nickserv_password = '{SECRET}'")
    server.await_bots("bot")
    assert "the services do not answer" in testbed.log("bot")


@pytest.mark.parametrize("has_cap", [True, False])
def test_bot_with_a_password_joins_on_a_server_without_sasl(testbed, has_cap):
    server = InspIrcd(testbed, more='<module name="cap">' if has_cap else "")
    server.irc_bot("bot", more=f"nickserv_password = '{SECRET}'")
    server.await_bots("bot")
    assert "SASL" not in testbed.log("bot")
