#!/usr/bin/env python3
"""Generates the reference in RPC.md, and the Python and TypeScript types, from openrpc.json.

After a change of the API, update the document first:

    INTERBOT_WRITE_GOLDEN=1 cargo test -p interbot-cli --test it rpc::openrpc
    python3 crates/interbot-cli/codegen/generate.py
"""

import argparse
import json
import sys
from pathlib import Path

import to_markdown
import to_python
import to_typescript
from model import Model

CRATE = Path(__file__).resolve().parent.parent


def read(name: str) -> str:
    path = CRATE / name
    return path.read_text(encoding="utf-8") if path.exists() else ""


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.formatter_class = argparse.RawDescriptionHelpFormatter
    parser.add_argument("--check", action="store_true", help="only report outdated files")
    check = parser.parse_args().check

    model = Model(json.loads(read("openrpc.json")))
    files = to_python.files(model) | to_typescript.files(model)
    files["RPC.md"] = to_markdown.page(model, read("RPC.md"))
    outdated = [name for name, text in files.items() if read(name) != text]
    if check and outdated:
        sys.exit(f"error: outdated: {', '.join(outdated)}\nhint: run {sys.argv[0]}")
    for name in outdated:
        (CRATE / name).write_text(files[name], encoding="utf-8", newline="\n")


if __name__ == "__main__":
    main()
