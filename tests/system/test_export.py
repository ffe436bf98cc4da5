"""An export to a file system that lacks some of the usual operations."""

import os
import subprocess
from pathlib import Path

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
