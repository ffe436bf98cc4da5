"""Checks a history against the guarantees and limits in src/manual/limits.md.

That page lists the sections of the specification that state the rarer limits.

Each check yields the name of a violated property with the records that show it.
"""

import collections
from typing import Any

from ..history import History
from . import data, health, membership, messaging

CHECKS = [*data.CHECKS, *messaging.CHECKS, *membership.CHECKS, *health.CHECKS]


def violations(history: History) -> dict[str, list[Any]]:
    found = collections.defaultdict(list)
    for check in CHECKS:
        for name, evidence in check(history):
            found[name].append(evidence)
    return found
