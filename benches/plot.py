"""Draws merkle.svg from merkle.csv, the output of the benchmark `merkle`. Needs Matplotlib."""

import csv
from pathlib import Path

import matplotlib.pyplot as plt
from matplotlib.ticker import EngFormatter

HERE = Path(__file__).parent
ENTRIES = 100_000

with (HERE / "merkle.csv").open() as file:
    # A logarithmic axis has no place for equal trees.
    rows = [
        row
        for row in csv.DictReader(file)
        if int(row["entries"]) == ENTRIES and int(row["differences"]) > 0
    ]
differences = [int(row["differences"]) for row in rows]

# The opaque background keeps the plot legible on a dark page.
figure, axes = plt.subplots(figsize=(5.6, 2.7), layout="constrained", facecolor="white")
for column, label, style, colour in [
    ("all_hashes_bytes", "sending all hashes", "--", "#d55e00"),
    ("bytes", "Merkle sync", "o-", "#0072b2"),
    ("difference_bytes", "the differing entries alone", ":", "#444444"),
]:
    axes.loglog(differences, [int(row[column]) for row in rows], style, color=colour, label=label)

axes.set(xlabel=f"entries that differ, of {ENTRIES:,}", ylabel="bytes sent")
axes.xaxis.set_major_formatter("{x:,.0f}")
axes.yaxis.set_major_formatter(EngFormatter(unit="B"))
axes.minorticks_off()
axes.spines[["top", "right"]].set_visible(False)
axes.legend(loc="lower right", frameon=False)

# With a fixed salt and no date, the same data gives the same file.
plt.rcParams["svg.hashsalt"] = "merkle"
figure.savefig(HERE / "merkle.svg", metadata={"Date": None})
