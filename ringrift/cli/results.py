"""`ringrift results`: reproducible statistics from saved matches.

ringrift results summarize results
ringrift results verify results
"""

from pathlib import Path
from typing import Annotated

from cyclopts import App, Parameter

from ringrift.cli.shared.options import AsJson
from ringrift.cli.shared.output import Console, json_result, print_json

app = App(name="results", help="Summarize or verify saved match results.")


@app.command
def verify(
    folder: Annotated[Path, Parameter(help="Directory to search for raw matches and summaries.")],
    *,
    quiet: Annotated[
        bool,
        Parameter(name=["--quiet", "-q"], negative=(), help="List only the values that differ."),
    ] = False,
    as_json: AsJson = False,
) -> None:
    """Recompute each summary.json from its raw matches and report differences.

    Each match file needs a summary.json in its own or a parent directory. Exits 0 if all values
    match, 1 if any differ and 2 if a file is missing or unusable.
    """
    from ringrift.ops.results import verify_summaries

    with json_result(as_json) as result:
        differences = verify_summaries(folder, Console(), quiet=quiet)
        result.update(ok=not any(differences.values()), differences=differences)
    raise SystemExit(0 if result["ok"] else 1)


@app.command
def summarize(
    folder: Annotated[
        Path, Parameter(help="Directory to search for matches.jsonl and *.matches.jsonl.")
    ],
    *,
    anchor: Annotated[
        str | None,
        Parameter(
            help="Baseline whose rating is fixed in every game configuration. Default: heuristic-2."
        ),
    ] = None,
    anchor_elo: Annotated[float, Parameter(help="Elo rating of the anchor.")] = 1200.0,
    as_json: AsJson = False,
) -> None:
    """Compute statistics from a directory's raw matches and write its summary.json."""
    from ringrift.ops.results import summarize_folder
    from ringrift.stats.results import SUMMARY

    summary = summarize_folder(folder, anchor, anchor_elo, Console())
    if as_json:
        print_json({"file": str(folder / SUMMARY), "summary": summary})
    else:
        print(folder / SUMMARY)
