"""An export or a backup to a file system that lacks some of the usual operations."""

import os
import subprocess
from pathlib import Path

import pytest

from bots import Bot, command_line
from testbed import require

# This is how exFAT through FUSE and `rclone mount` answer.
FAULTS = ["--inject=renameat2:error=EINVAL", "--inject=link,linkat:error=EPERM"]


def test_export_needs_neither_hard_links_nor_an_exclusive_rename(testbed, program):
    require("strace")
    ann = Bot(testbed, "ann", "create")
    export = command_line("ann", "export", "facts", "facts.jsonl")

    # The second export must not replace the first.
    for value, is_written in ("hot", True), ("cold", False):
        ann.run(f"put facts tea {value}")
        result = subprocess.run(["strace", "-f", "-o", os.devnull, *FAULTS, *export])
        assert (result.returncode == 0) == is_written
        assert "hot" in Path("facts.jsonl").read_text()


@pytest.mark.parametrize("command", ["export facts saved", "backup saved"])
def test_file_is_saved_where_only_a_plain_flush_works(testbed, program, command):
    require("strace")
    ann = Bot(testbed, "ann", "create")
    ann.run("put facts tea hot")
    # A running bot would write the backup itself.
    if command.startswith("backup"):
        ann.stop()

    # On macOS, an SMB share refuses the full flush. Here the first of two calls stands in for that.
    strace = ["strace", "-f", "-o", os.devnull, "--inject=fsync:error=EOPNOTSUPP:when=1+2"]
    subprocess.run([*strace, *command_line("ann", *command.split())], check=True)
    assert b"hot" in Path("saved").read_bytes()
