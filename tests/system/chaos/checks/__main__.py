"""Checks a saved history again: `python3 -m chaos.checks FILE`."""

import argparse
import json
import sys
from pathlib import Path

from ..history import History
from . import violations

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("file", type=Path, help="the history.jsonl of a run")
found = violations(History.load(parser.parse_args().file))
for name, cases in found.items():
    for case in cases:
        print(name, json.dumps(case))
sys.exit(bool(found))
