"""A real IRC server, scripted users, and the IRC bots."""

import contextlib
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import textwrap
import threading
import time
from typing import NamedTuple

from testbed import TIMEOUT, is_listening, require, until

from .deployment import INTEGRATIONS, QUIET_PERIOD

CHANNEL = "#tea"
OWNER_MASK = "*!~ann@127.0.0.1"
KINDS = ["eggdrop", "limnoria", "irc_bot"]
PASSWORD = "oolong"
NOBODY = 65534
# The seconds after which `User.ask` repeats a command.
RETRY_INTERVAL = 6


class Line(NamedTuple):
    """A message from the server. `text` has all arguments after the first, as a user sees them."""

    nick: str
    command: str
    target: str
    text: str
    time: float


class User:
    """A client that records all messages from the server in `lines`."""

    def __init__(self, port, nick, user=None, channel=CHANNEL, host="127.0.0.1"):
        self.nick, self.lines = nick, []
        self._socket = socket.create_connection(("127.0.0.1", port), source_address=(host, 0))
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()
        self.send(f"NICK {nick}\r\nUSER {user or nick} 0 * :{nick}")
        self.expect(command="001")
        if channel:
            self.send(f"JOIN {channel}")
            self.expect(command="366")

    def _read(self):
        with contextlib.suppress(OSError):
            for raw in self._socket.makefile("rb"):
                line = raw.decode(errors="backslashreplace").rstrip("\r\n")
                line = re.sub(" \u200b$|\u200b", "", line)
                if line.startswith("PING"):
                    self.send(line.replace("PING", "PONG", 1))
                elif match := re.fullmatch(r":([^! ]+)\S* (\S+) :?(\S*) ?:?(.*)", line):
                    self.lines.append(Line(*match.groups(), time.monotonic()))
                    self.on_line(self.lines[-1])

    def on_line(self, line):
        # pytest shows this if the test has failed.
        print(self.nick, "<-", *line[:-1])

    def send(self, line):
        self._socket.sendall((line if isinstance(line, bytes) else line.encode()) + b"\r\n")

    def run(self, line):
        """Sends a command, and waits until the server has handled it."""
        since = len(self.lines)
        self.send(f"{line}\r\nPING done")
        self.expect(since, command="PONG")

    def quit(self):
        self.send("QUIT")
        self._reader.join(TIMEOUT)

    def say(self, target, text):
        """Sends a message, and returns the index in `lines` from which answers can appear."""
        since = len(self.lines)
        self.send(f"PRIVMSG {target} :{text}")
        return since

    def find(self, since=0, contains="", **fields):
        return [
            line
            for line in self.lines[since:]
            if contains in line.text and all(getattr(line, k) == v for k, v in fields.items())
        ]

    def expect(self, since=0, contains="", **fields):
        return until(lambda: self.find(since, contains, **fields))[0]

    def ask(self, bot, command, expected):
        """Sends a private command until the answer contains `expected`, and returns that line."""
        deadline = time.monotonic() + TIMEOUT
        while time.monotonic() < deadline:
            since = self.say(bot, command)
            with contextlib.suppress(AssertionError):
                lines = until(
                    lambda since=since: self.find(since, expected, nick=bot, target=self.nick),
                    RETRY_INTERVAL,
                )
                return lines[0].text
        raise AssertionError(f"{bot} has not answered `{command}` with `{expected}`")

    def answers(self, text, channel=CHANNEL):
        """Sends `text` to the channel, and returns all messages that follow there."""
        since = self.say(channel, text)
        self.expect(since, command="PRIVMSG", target=channel)
        time.sleep(QUIET_PERIOD)
        return [line.text for line in self.find(since, command="PRIVMSG", target=channel)]

    def bans(self):
        """Returns the channel's ban list, from the changes that this user has seen."""
        masks = set()
        for line in self.find(command="MODE", target=CHANNEL):
            modes, *arguments = line.text.split()
            for sign, letters in re.findall(r"([+-])(\w+)", modes):
                for letter in [letter for letter in letters if letter in "bo"]:
                    argument = arguments.pop(0).removeprefix(":")
                    if letter == "b":
                        masks = masks | {argument} if sign == "+" else masks - {argument}
        return masks


class PartyLine:
    """Ann's login to an eggdrop."""

    def __init__(self, testbed, bot):
        address = "127.0.0.1", testbed.port(f"{bot} party line")
        self._socket = testbed.enter_context(socket.create_connection(address, TIMEOUT))
        self._lines = self._socket.makefile(errors="replace")
        self.ask("", "Please enter your")
        self.ask("ann", "password")
        self.ask(PASSWORD, "joined the party line")

    def ask(self, command, expected):
        """Returns the next line that contains `expected`."""
        if command:
            self._socket.sendall(f"{command}\r\n".encode())
        for line in self._lines:
            print("party line <-", line.rstrip())
            if expected in line:
                return line.strip()
        raise AssertionError(f"the party line has closed after `{command}`")


class IrcServer:
    """ngIRCd, on which `ann` is the operator of the channel and the owner of all bots.

    It has its default flood limits, which delay a client and never disconnect it.
    """

    def __init__(self, testbed, network="TeaNet"):
        self.testbed, self.network = testbed, network
        self.port = self.user_port = testbed.port(network)
        self._start(testbed)
        until(lambda: is_listening(self.port))
        self.ann = self.user("ann")

    def user(self, nick, **options):
        return User(self.user_port, nick, **options)

    def operator(self, nick="oper"):
        """Returns a new user who is an operator of the server, and in no channel."""
        user = self.user(nick, channel=None)
        user.run(f"OPER oper {PASSWORD}")
        return user

    def _start(self, testbed):
        testbed.write(
            "ngircd",
            "ngircd.conf",
            f"""
            [Global]
            Name = irc.example.org
            Network = {self.network}
            Listen = 127.0.0.1
            Ports = {self.port}
            [Limits]
            MaxConnectionsIP = 0
            MaxNickLength = 30
            [Options]
            DNS = no
            Ident = no
            PAM = no
            [Operator]
            Name = oper
            Password = {PASSWORD}
            """,
        )
        testbed.start("ngircd", "ngircd", "-n", "-f", "ngircd.conf")

    def await_bots(self, *nicks, since=0):
        """Waits until the bots are in the channel, and their chat sessions are open."""
        for nick in nicks:
            self.ann.expect(since, nick=nick, command="JOIN")
        for nick in nicks:
            self.ann.ask(nick, "!interbot members", "online")

    def eggdrop(
        self,
        name,
        bans="announce",
        more="",
        source="source interbot.tcl",
        channel=CHANNEL,
        shared_data=True,
        has_interbot=True,
        background=False,
    ):
        testbed = self.testbed
        features = f"array set interbot {{factoids 1 karma 1 share-bans 1 bans {bans}}}"
        testbed.write(name, "interbot.tcl", (INTEGRATIONS / "eggdrop/interbot.tcl").read_text())
        testbed.write(
            name,
            "eggdrop.conf",
            f"""
            set nick {name}; set altnick {name}_; set realname {name}; set username {name}
            set mod-path /usr/lib/eggdrop/modules/; set help-path /usr/share/eggdrop/help/
            set userfile users; set chanfile channels; set pidfile pid
            set vhost4 127.0.0.1; set servers {{ 127.0.0.1:{self.port} }}
            foreach module {{blowfish dns channels server ctcp irc}} {{ loadmodule $module }}
            set flood-msg 0:0; set max-bans 100; set max-modes 100
            channel add {channel} {{ flood-chan 0:0 }}
            listen {testbed.port(f"{name} party line")} users
            set ident-timeout 0; set resolve-timeout 1; set protect-telnet 0
            if {{![file exists users]}} {{
                adduser ann {OWNER_MASK}; chattr ann +np; setuser ann PASS {PASSWORD}; utimer 1 save
            }}
            set interbot(program) {os.environ["INTERBOT_PROGRAM"]}
            set interbot(data-dir) {testbed.data_dir(name)}
            set interbot(listen) {testbed.address(name)}
            {features if shared_data else ""}
            {more}
            {source if has_interbot else ""}
            """,
        )
        directory = testbed.root / name
        testbed.data_dir(name).parent.mkdir(exist_ok=True)
        (directory / "pid").unlink(missing_ok=True)
        user = {"user": NOBODY, "group": NOBODY} if os.geteuid() == 0 else {}
        if user:
            subprocess.run(["chown", "-R", f"{NOBODY}:{NOBODY}", directory], check=True)
        flags = [] if (directory / "users").exists() else ["-m"]
        if not background:
            flags.append("-n")
        if testbed.eggdrop_has_console:
            flags.append("-t")
        # A console stops the bot at the end of its input, so that stays open.
        testbed.start(name, "eggdrop", *flags, "eggdrop.conf", stdin=subprocess.PIPE, **user)
        if background:
            assert testbed.processes[name].wait(TIMEOUT) == 0
            testbed.callback(os.kill, int((directory / "pid").read_text()), signal.SIGKILL)

    def limnoria(
        self,
        name,
        bans="announce",
        more=None,
        plugins=(),
        more_users="",
        channel=CHANNEL,
        shared_data=True,
        has_interbot=True,
    ):
        testbed = self.testbed
        features = {"factoids": True, "karma": True, "bans": bans} if shared_data else {}
        plugins = ["Admin", "Channel", "Config", "Misc", "Owner", "User", *plugins]
        if has_interbot:
            plugins.append("Interbot")
        settings = {
            "nick": name,
            "nick.alternates": "%s_",
            "ident": name,
            "networks": "test",
            "networks.test.servers": f"127.0.0.1:{self.port}",
            "networks.test.ssl": False,
            "networks.test.channels": channel,
            "reply.whenAddressedBy.chars": "!",
            "directories.plugins": "plugins",
            "plugins": " ".join(plugins),
            **{f"plugins.{plugin}": True for plugin in plugins},
            "plugins.Interbot.listen": testbed.address(name),
            **{f"plugins.Interbot.{key}": value for key, value in features.items()},
            **(more or {}),
        }
        lines = [f"supybot.{key}: {value}\n" for key, value in settings.items()]
        testbed.write(name, "limnoria.conf", "".join(lines))
        owner = ["name ann", "hashed True", "password x|y", "capability owner"]
        owner.append(f"hostmask {OWNER_MASK}")
        users = "\n  ".join(["user 1", *owner]) + "\n\n" + more_users
        testbed.write(name, "conf/users.conf", users)
        (testbed.root / name / "plugins").mkdir(exist_ok=True)
        supybot = str(testbed.python_prefix / "bin/supybot")
        testbed.start(name, supybot, "--allow-root", "limnoria.conf")

    def sopel(
        self,
        name,
        more="",
        plugins=(),
        channel=CHANNEL,
        shared_data=True,
        has_interbot=True,
        core="",
    ):
        testbed = self.testbed
        own = [path.stem for path in (testbed.root / name).glob("plugins/*.py")]
        if has_interbot:
            own.append("interbot")
        core = textwrap.indent(core, 12 * " ").lstrip()
        settings = f"""
            [core]
            nick = {name}
            user = {name}
            host = 127.0.0.1
            port = {self.port}
            use_ssl = false
            owner = ann@127.0.0.1
            channels = "{channel}"
            prefix = !
            help_prefix = !
            enable = {",".join([*own, *plugins, "reload"])}
            {core}
            [interbot]
            listen = {testbed.address(name)}
            """
        features = "factoids = true\nkarma = true\n" if shared_data else ""
        testbed.write(name, "bot.cfg", textwrap.dedent(settings) + features + more)
        testbed.data_dir(name).mkdir(mode=0o700, parents=True, exist_ok=True)
        (testbed.root / name / "bot.interbot").symlink_to(testbed.data_dir(name))
        # Sopel's command refuses to run as root.
        main = "import os, sopel.cli.run as cli; os.getuid = os.geteuid = lambda: 1; cli.main()"
        config = testbed.root / name / "bot.cfg"
        testbed.start(name, sys.executable, "-c", main, "start", "--config", config)

    def irc_bot(self, name, bans="announce", more=""):
        self.testbed.write(
            name,
            "irc_bot.toml",
            f"""
            server = "127.0.0.1"
            port = {self.port}
            tls = false
            nickname = "{name}"
            channels = ["{CHANNEL}"]
            owners = [["{OWNER_MASK}"]]
            listen = "{self.testbed.address(name)}"
            bans = "{bans}"
            data_dir = "{self.testbed.data_dir(name)}"
            {more}
            """,
        )
        self.testbed.start(name, os.environ["IRC_BOT_PROGRAM"])


class InspIrcd(IrcServer):
    """InspIRCd, which has bans by account (`R:`) and mutes (`m:`), and can replay history.

    Bots have the flood limit of its example configuration: one command a second. A bot that is
    further ahead than the threshold is delayed if `fakelag` is on, and otherwise disconnected.
    Scripted users connect to another port, and have no limit.
    """

    def __init__(self, testbed, fakelag=True, more=""):
        # The example recommends the higher threshold for a server without fake lag.
        threshold = 'threshold="10" fakelag="yes"' if fakelag else 'threshold="20" fakelag="no"'
        self._limits = f'{threshold} commandrate="1000" recvq="10K"'
        self._more = more
        super().__init__(testbed)

    def _start(self, testbed):
        self.user_port = testbed.port(f"{self.network} users")
        anyone = 'allow="*" resolvehostnames="no" localmax="20" globalmax="20"'
        testbed.write(
            "inspircd",
            "inspircd.conf",
            f"""
            <server name="irc.example.org" description="test" network="{self.network}">
            <bind address="127.0.0.1" port="{self.user_port},{self.port}" type="clients">
            <connect name="users" {anyone} port="{self.user_port}" threshold="999">
            <connect name="bots" {anyone} {self._limits}>
            <module name="ident"> <module name="muteban"> <module name="services_account">
            <module name="chanhistory"> <module name="chghost"> <module name="sanick">
            <module name="sajoin"> <module name="sapart"> <module name="sakick">
            <class name="all" commands="*" privs="*"> <type name="all" classes="all">
            <oper name="oper" password="{PASSWORD}" host="*@*" type="all">
            {self._more}
            """,
        )
        config = testbed.root / "inspircd/inspircd.conf"
        options = ["--nofork", "--nolog", "--nopid", "--runasroot", f"--config={config}"]

        # The package's AppArmor profile lets the installed program read only its own directories.
        require("inspircd")
        program = shutil.copy(shutil.which("inspircd"), config.parent)
        testbed.start("inspircd", program, *options)
