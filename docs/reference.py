"""Write the API reference to a folder: one web page for each public module, from its docstrings.

    python docs/reference.py build/docs

pdoc imports the modules, so it also documents methods whose docstrings a decorator sets, and it
reads docstrings as Markdown. Anything that it cannot resolve is an error.
"""

import re
import sys
import warnings
from pathlib import Path

import pdoc
import pdoc.doc

import raycons
import raycons.aio
import raycons.charts
import raycons.lab
import raycons.trace

MODULES = ("raycons", "raycons.aio", "raycons.verify", "raycons.charts", "raycons.lab")

# The pages follow the order in which the package's docstring lists the names.
_LISTS = (raycons.__doc__ or "").partition("most programs need")[2].rpartition("\n\n")[0]
_ORDER = re.findall(r"(?<=[ ,] )\w+(?=,|$)", _LISTS, re.MULTILINE)

# Methods return these, so the reference omits their constructors; likewise for their asyncio twins.
_HANDLES = frozenset(
    """
    Acceptor Cluster DurableActor DurableClass Election FileJob Item Items Job KeyOf Kv Learner
    Lease Limiter Lock Once Proposer Queue QueueSteps Reservation RwLock Steps Synod Ticket
    Transaction Txn Watch
    """.split()  # noqa: SIM905
)

# Members of handles that only other parts of raycons use.
_INNER_MEMBERS = frozenset(
    "__init__ check_open claim claim_one client give_up holder open".split()  # noqa: SIM905
)

# The path before the name of a class in an inner module, in plain or in highlighted text.
_DOT = r'(?:\.|</span><span class="o">\.</span><span class="n">)'
_INNER_PATH = re.compile(
    rf"\braycons(?!{_DOT}(?:aio|charts|errors|trace|verify)\b)(?:{_DOT}[a-z_]+)+{_DOT}(?=_?[A-Z])"
)


def write(folder: Path) -> None:
    """Write the pages; the first is `index.html`."""
    for module in (raycons, raycons.aio, raycons.lab):  # they import names on first use
        exports = {name: getattr(module, name) for name in {*module.__all__, *module._MODULE_OF}}
        vars(module).update(exports, __all__=sorted(exports, key=_rank))
    vars(raycons.charts).update(Chart=raycons.charts.Chart)
    vars(raycons.trace).update(simulate=raycons.trace.simulate)
    pdoc.render.configure(docformat="google", footer_text=f"raycons {raycons.__version__}")
    with warnings.catch_warnings():
        warnings.simplefilter("error")
        # Constructors of named tuples mention types that only the module's own code can resolve.
        warnings.filterwarnings("ignore", "Error parsing type annotation")
        for name in ("raycons", "raycons.aio", "raycons.lab"):
            for member in pdoc.doc.Module.from_name(name).members.values():  # which pdoc caches
                if isinstance(member, pdoc.doc.Class) and not issubclass(member.obj, Exception):
                    _flatten(member)
        pdoc.pdoc(*MODULES, output_directory=folder)
    for page in (
        folder / name for name in ("raycons.html", "raycons/aio.html", "raycons/lab.html")
    ):
        page.write_text(_INNER_PATH.sub("", page.read_text("utf-8")), "utf-8")


def _rank(name: str) -> tuple[int, str]:
    """The order on a page: what a job needs, the rest by feature, and other exceptions last."""
    plain = name.removeprefix("Async")
    return _ORDER.index(plain) if plain in _ORDER else len(_ORDER), name


def _flatten(kind: pdoc.doc.Class) -> None:
    """Show inherited members as the class's own, since pdoc omits those of inner classes."""
    public = {*raycons.__all__, *raycons.aio.__all__}
    members = [each for each in kind.members.values() if each.taken_from[0].startswith("raycons")]
    if kind.name.removeprefix("Async") in _HANDLES:
        members = [each for each in members if each.name not in _INNER_MEMBERS]
    vars(kind)["own_members"] = members
    vars(kind)["inherited_members"] = {}
    vars(kind)["bases"] = [
        (module, name, shown)
        for module, name, shown in kind.bases
        if name in public or not module.startswith("raycons")
    ]


if __name__ == "__main__":
    write(Path(sys.argv[1]))
