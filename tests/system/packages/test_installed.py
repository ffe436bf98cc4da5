"""Installs the Python and npm packages as a user would, and runs bots with them.

The variable INTERBOT_PACKAGES names an output directory of .ci/package. By default, the tests
package the development build. The bots cannot use cargo, a registry or the packages' sources.
"""

import os
import re
import shutil
import subprocess
import venv
from pathlib import Path

import pytest

from testbed import ROOT, TIMEOUT, require

# One worker runs all of these, so that it packages and installs once.
pytestmark = pytest.mark.xdist_group("packages")

HERE = Path(__file__).resolve().parent
# The two answers of a README's chat bot, which can come in either order.
CHAT_OUTPUT = [r"PRIVMSG #tea :\u200b(tea = hot|Added quote \w{8}\.)"] * 2
SAID_ONCE = [r"PRIVMSG #tea :\u200bVersion 1\.0 is out\."]


class Installation:
    """A project directory in which both packages are installed."""

    def __init__(self, directory, packages):
        self.directory, self.node, npm = directory, shutil.which("node"), shutil.which("npm")
        venv.create(directory / "venv", with_pip=True)
        scripts = str(directory / "venv" / ("Scripts" if os.name == "nt" else "bin"))
        self.python = shutil.which("python", path=scripts)
        paths = [path for path in os.get_exec_path() if not shutil.which("cargo", path=path)]
        hidden = "INTERBOT_", "NODE_PATH", "PYTHONPATH"
        self.environment = {k: v for k, v in os.environ.items() if not k.startswith(hidden)}
        self.environment |= {"PATH": os.pathsep.join([scripts, *paths]), "PYTHONUNBUFFERED": "1"}

        pip = [self.python, "-m", "pip", "--disable-pip-version-check"]
        self._run(*pip, "install", "--quiet", "--no-index", *packages.glob("wheels/*.whl"))
        (directory / "package.json").write_text('{"private": true}')
        self._run(npm, "install", "--silent", "--offline", *packages.glob("npm/*.tgz"))
        self.commands = {
            "python": [shutil.which("interbot", path=scripts)],
            "npm": [npm, "exec", "--offline", "--", "interbot"],
        }

    def _run(self, *command):
        subprocess.run(command, cwd=self.directory, env=self.environment, check=True)

    def print_version(self, package):
        self._run(*self.commands[package], "--version")

    def start(self, testbed, suffix, code, *arguments):
        """Runs `code` as a script of the project, with the test's working directory."""
        script = self.directory / f"script.{suffix}"
        script.write_text(code, encoding="utf-8")
        interpreter = {"py": self.python, "mjs": self.node}[suffix]
        command = interpreter, script, *arguments
        return testbed.spawn(*command, stdin=subprocess.PIPE, env=self.environment)


@pytest.fixture(scope="module")
def packages(tmp_path_factory, build_lock):
    if "INTERBOT_PACKAGES" in os.environ:
        return ROOT / os.environ["INTERBOT_PACKAGES"]

    require("maturin", "node", "npm")
    directory = tmp_path_factory.mktemp("packages")
    with build_lock:
        subprocess.run(["bash", ".ci/package", "--dev", directory], cwd=ROOT, check=True)
    return directory


@pytest.fixture(scope="module")
def installation(tmp_path_factory, packages):
    require("node", "npm")
    return Installation(tmp_path_factory.mktemp("project"), packages)


@pytest.fixture
def rust_bot(build):
    # `cargo test` has built this already.
    return build("polyglot_bot", "--profile test --example polyglot_bot")


@pytest.mark.parametrize("package", ["python", "npm"])
def test_package_provides_the_command(installation, package):
    installation.print_version(package)


@pytest.mark.release
def test_packaged_program_can_run_a_relay(installation, testbed):
    code = """import asyncio, interbot
async def main():
    async with interbot.open("state", name="ann", listen="127.0.0.1:0", serve_relay="127.0.0.1:0"):
        pass
asyncio.run(main())
"""
    assert installation.start(testbed, "py", code).wait(TIMEOUT) == 0


@pytest.mark.release
@pytest.mark.parametrize("pattern", ["wheels/*.whl", "npm/interbot-[a-z]*.tgz", "archives/*.gz"])
def test_package_with_the_program_has_the_notices_of_dependencies(packages, pattern, tmp_path):
    [package] = packages.glob(pattern)
    shutil.unpack_archive(package, tmp_path, "zip" if package.suffix == ".whl" else "gztar")
    [path] = tmp_path.rglob("LICENSE-THIRD-PARTY")
    notices = path.read_text(encoding="utf-8")

    assert "Redistributions in binary form" in notices
    # If cargo-about does not recognise a crate's file, it uses a standard text that names nobody.
    # The BSD licences then have a placeholder. The holders are those of dalek, ring, iroh and
    # AWS-LC.
    assert "<owner>" not in notices
    for holder in "isis agora lovecruft", "Brian Smith", "Tailscale Inc", "Eric Young":
        assert holder in notices

    # The standard library and musl are not among the crates.
    assert "Rust's standard library" in notices
    is_static = any(packages.glob("archives/*-musl*"))
    assert ("Rich Felker" in notices) == is_static


@pytest.mark.parametrize("group", ["limnoria.plugins", "sopel.plugins"])
def test_wheel_has_the_module_of_its_entry_point(installation, testbed, group):
    code = f"""import importlib.metadata, importlib.util
[entry] = importlib.metadata.entry_points(group={group!r})
assert importlib.util.find_spec(entry.module)
"""
    assert installation.start(testbed, "py", code).wait(TIMEOUT) == 0


def test_bots_in_three_languages_vote_count_and_call_each_other(installation, rust_bot, testbed):
    def start(suffix, invitation):
        code = (HERE / f"bot.{suffix}").read_text(encoding="utf-8")
        return installation.start(testbed, suffix, code, invitation)

    rust = testbed.spawn(rust_bot, stdin=subprocess.PIPE)
    invitations = rust.read_line(), rust.read_line()
    python = start("py", invitations[0])
    assert python.read_line() == "voter"
    node = start("mjs", invitations[1])
    assert python.read_line() == "passed by python and rust"

    bots = {"rust": rust, "python": python, "node": node}
    for caller, bot in bots.items():
        for callee in (name for name in bots if name != caller):
            assert bot.read_line() == f"{callee} answers hello from {caller}"
    for bot in bots.values():
        bot.stdin.close()
        assert bot.wait(TIMEOUT) == 0


@pytest.mark.parametrize(
    ("package", "language", "suffix", "outputs"),
    [
        (
            "python",
            "python",
            "py",
            [
                CHAT_OUTPUT,
                SAID_ONCE,
                ["tea: None", "karma: 1"],
                [r"\S+", "no member has that command", "teabot tea .*hot.*"],
                ["tea has 1 karma"],
            ],
        ),
        ("npm", "js", "mjs", [CHAT_OUTPUT, SAID_ONCE, [r"\S+", "teabot tea .*hot.*"]]),
    ],
    ids=["python", "npm"],
)
def test_examples_in_the_readme_run(installation, testbed, package, language, suffix, outputs):
    readme = (ROOT / "crates/interbot-cli" / package / "README.md").read_text(encoding="utf-8")
    examples = re.findall(f"```{language}\n(.*?)```", readme, re.DOTALL)
    for number, (code, patterns) in enumerate(zip(examples, outputs, strict=True)):
        code = code.replace("0.0.0.0:7700", "127.0.0.1:0").replace('"state"', f'"state-{number}"')
        example = installation.start(testbed, suffix, code)
        for pattern in patterns:
            assert re.fullmatch(pattern, example.read_line())
        example.end()
