"""An owner votes and browses data in the terminal dashboard, which then restores the terminal."""
import pty
import termios

from bots import *

ann, bob = community(2)
ann.run("put facts tea oolong")
number = ann.propose("amend voting-period=3d")
bob.expect("proposed", proposal={"number": number})
until(lambda: bob.json("list"))

master, terminal = pty.openpty()
subprocess.run(["stty", "rows", "30", "cols", "120"], stdin=terminal, check=True)
settings = termios.tcgetattr(terminal)
dashboard = subprocess.Popen([PROGRAM, "-d", bob.name, "dashboard"], stdin=terminal, stdout=terminal, start_new_session=True)
atexit.register(dashboard.kill)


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
press("q", "\x1b[?1049l")
assert dashboard.wait() == 0
assert termios.tcgetattr(terminal) == settings
