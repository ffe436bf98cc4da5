#!/usr/bin/env python3
"""Installs the packages as a user would, and runs a Python, a Node.js and a Rust bot together.

Usage: run.py PACKAGES RUST_BOT

PACKAGES is the output of .ci/package, and RUST_BOT the example `polyglot_bot`. The three bots form
one community, vote, share a counter and call each other. The examples in the packages' READMEs run
too. Nothing here can use cargo, a registry, or the sources of the packages.
"""

import asyncio
import contextlib
import os
import re
import shutil
import subprocess
import sys
import tempfile
import venv
from collections.abc import AsyncIterator
from pathlib import Path

HERE = Path(__file__).resolve().parent
# In seconds, for each line of output.
DEADLINE = 120


class Process:
    def __init__(self, process: asyncio.subprocess.Process) -> None:
        assert process.stdin and process.stdout
        self._process, self._stdin, self._stdout = process, process.stdin, process.stdout

    async def expect(self, pattern: str) -> str:
        """Returns the next line, which must match."""
        line = (await asyncio.wait_for(self._stdout.readline(), DEADLINE)).decode().strip()
        print(f"  {line:.90}", flush=True)
        assert re.fullmatch(pattern, line), f"expected {pattern!r}"
        return line

    async def finish(self) -> None:
        self._stdin.close()
        assert await asyncio.wait_for(self._process.wait(), DEADLINE) == 0


@contextlib.asynccontextmanager
async def start(*command: str | Path) -> AsyncIterator[Process]:
    pipe = asyncio.subprocess.PIPE
    process = await asyncio.create_subprocess_exec(*command, stdin=pipe, stdout=pipe)
    try:
        yield Process(process)
    finally:
        with contextlib.suppress(ProcessLookupError):
            process.kill()
        await process.wait()


def which(name: str) -> str:
    return shutil.which(name) or sys.exit(f"error: {name} is not installed")


def install(packages: Path) -> tuple[str, str]:
    """Installs both packages in the working directory. Returns the paths of Python and Node.js."""
    node, npm = which("node"), which("npm")
    venv.create("venv", with_pip=True)
    scripts = Path("venv", "Scripts" if os.name == "nt" else "bin").resolve()
    paths = [path for path in os.get_exec_path() if not shutil.which("cargo", path=path)]
    os.environ["PATH"] = os.pathsep.join([str(scripts), *paths])
    for name in [name for name in os.environ if name.startswith(("INTERBOT_", "PYTHONPATH"))]:
        del os.environ[name]
    os.environ["PYTHONUNBUFFERED"] = "1"
    assert not shutil.which("cargo")

    python = which("python")
    pip = [python, "-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--no-index"]
    subprocess.run([*pip, *packages.glob("wheels/*.whl")], check=True)
    Path("package.json").write_text('{"private": true}')
    tarballs = packages.glob("npm/*.tgz")
    subprocess.run([npm, "install", "--silent", "--offline", *tarballs], check=True)
    for program in ([which("interbot")], [npm, "exec", "--offline", "--", "interbot"]):
        subprocess.run([*program, "--version"], check=True)
    return python, node


async def form_community(rust_bot: Path, python_path: str, node_path: str) -> None:
    for name in ("bot.py", "bot.mjs"):
        shutil.copy(HERE / name, name)
    async with start(rust_bot) as rust:
        invitations = [await rust.expect(r"\S+") for _ in range(2)]
        async with start(python_path, "bot.py", invitations[0]) as python:
            await python.expect("voter")
            async with start(node_path, "bot.mjs", invitations[1]) as node:
                await python.expect("passed by python and rust")
                bots = {"rust": rust, "python": python, "node": node}
                for caller, bot in bots.items():
                    for callee in (name for name in bots if name != caller):
                        await bot.expect(f"{callee} answers hello from {caller}")
                for bot in bots.values():
                    await bot.finish()


async def run_readme_examples(python: str, node: str) -> None:
    def examples(package: str, language: str) -> list[str]:
        readme = (HERE.parents[1] / package / "README.md").read_text(encoding="utf-8")
        return re.findall(f"```{language}\n(.*?)```", readme, re.DOTALL)

    (with_asyncio, with_threads), (javascript,) = (
        examples("python", "python"),
        examples("npm", "js"),
    )
    for number, (interpreter, suffix, code, output) in enumerate(
        [
            (
                python,
                "py",
                with_asyncio,
                [r"\S+", "no member has that command", "teabot tea .*hot.*"],
            ),
            (python, "py", with_threads, ["tea has 1 karma"]),
            (node, "mjs", javascript, [r"\S+", "teabot tea .*hot.*"]),
        ]
    ):
        code = code.replace("0.0.0.0:7700", "127.0.0.1:0").replace('"state"', f'"state-{number}"')
        Path(f"example.{suffix}").write_text(code, encoding="utf-8")
        async with start(interpreter, f"example.{suffix}") as example:
            for pattern in output:
                await example.expect(pattern)


def main() -> None:
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    packages, rust_bot = (Path(argument).resolve() for argument in sys.argv[1:])
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as directory:
        os.chdir(directory)
        python, node = install(packages)
        asyncio.run(form_community(rust_bot, python, node))
        asyncio.run(run_readme_examples(python, node))
        os.chdir(HERE)


if __name__ == "__main__":
    main()
