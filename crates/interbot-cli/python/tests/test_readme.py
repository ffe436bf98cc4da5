"""Runs the snippet in the package's README that joins with the variable INVITATION."""

import asyncio
import os
import subprocess
import sys
from pathlib import Path

from support import DEADLINE, BotTest

PACKAGE = Path(__file__).resolve().parents[1]


class ReadmeTest(BotTest):
    async def test_quick_start_joins_and_shares_data(self) -> None:
        readme = (PACKAGE / "README.md").read_text(encoding="utf-8")
        blocks = [rest.split("```")[0] for rest in readme.split("```python\n")[1:]]
        [snippet] = [block for block in blocks if "INVITATION" in block]
        ann = await self.open("ann")
        await ann.map("facts").put("tea", "hot")
        await ann.counter("karma").add("rust", 1)
        invitation = await ann.invite("learner")
        printed = await asyncio.to_thread(
            subprocess.check_output,
            [sys.executable, "-B", "-c", snippet],
            cwd=self.directory,
            env={**os.environ, "INVITATION": str(invitation), "PYTHONPATH": str(PACKAGE)},
            text=True,
            timeout=DEADLINE,
        )
        self.assertEqual(printed, "tea: hot\nkarma: 2\n")
