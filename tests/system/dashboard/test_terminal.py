"""The terminal dashboard, on a pseudoterminal."""

import os
import pty
import subprocess
import termios

from bots import command_line, community
from testbed import until


def test_owner_votes_and_browses_data_and_the_terminal_is_restored(program, testbed):
    ann, bob = community(testbed, 2)
    ann.run("put facts tea oolong")
    number = ann.propose("amend voting-period=3d")
    bob.expect("proposed", proposal={"number": number})
    until(lambda: bob.json("list"))

    master, terminal = pty.openpty()
    for descriptor in master, terminal:
        testbed.callback(os.close, descriptor)
    subprocess.run(["stty", "rows", "30", "cols", "120"], stdin=terminal, check=True)
    settings = termios.tcgetattr(terminal)
    dashboard = testbed.spawn(
        *command_line(bob.name, "dashboard"),
        stdin=terminal,
        stdout=terminal,
        start_new_session=True,
    )

    def press(keys, expected):
        """Sends keys, and waits until a word is drawn."""
        os.write(master, keys.encode())
        drawn = b""
        while expected.encode() not in drawn:
            drawn += os.read(master, 1 << 16)

    press("", "Presence")
    press("2y\r", "voting-period")
    ann.expect_outcome(number)
    press("4\r", "oolong")
    press("5r", "ibot1")
    [invitation] = bob.json("invitations")
    assert invitation["role"] == "reader"
    press("\r", invitation["id"])
    press("x\r", "revoked")
    assert bob.json("invitations") == []
    press("d", "permissions")
    press("\rq", "\x1b[?1049l")
    assert dashboard.wait() == 0
    assert termios.tcgetattr(terminal) == settings
