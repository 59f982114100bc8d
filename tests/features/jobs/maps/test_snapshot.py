"""A worker computes what a call in the program would, and the version changes with that."""

import importlib
import shutil
import sys
import textwrap
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import msgspec
import pytest

from raycons.errors import BadArgument
from raycons.features.jobs.maps.arguments import build_batch_spec
from raycons.features.jobs.maps.code import functions
from raycons.features.jobs.maps.code.functions import load_function
from raycons.features.jobs.maps.provenance import CodeVersion, changed_code_error
from raycons.features.jobs.maps.storage.spec import BatchSpec
from raycons.runtime.user_code import stored_modules
from raycons.runtime.user_code.fingerprint import fingerprint

Files = dict[str, str]  # by module; "main" defines `f`, which takes no argument


class Stored(NamedTuple):
    spec: BatchSpec
    function: bytes

    def matches(self, other: Stored) -> bool:
        is_same = CodeVersion.of(self.spec).matches(CodeVersion.of(other.spec))
        assert is_same or self.spec.has_other_code(other.spec)  # which ends the running units
        return is_same


class Programs:
    """Runs programs and their workers in this process, each with modules of its own."""

    def __init__(self, root: Path) -> None:
        self.root = self.folder = root
        self._path = [*sys.path]
        self._count = 0

    def run(self, files: Files, number: int = 1, under: str = "") -> list[Stored]:
        """What each `store(f)` in the program has stored, and one at its end. `X` is `number`."""
        self.end()
        self._count += 1
        self.folder = self.root / (under or str(self._count))
        texts = {name: textwrap.dedent(t).replace("X", str(number)) for name, t in files.items()}
        for name, text in texts.items():
            self.write(name, text)
        sys.path.insert(0, str(self.folder))
        stored: list[Stored] = []
        tools = {"store": lambda f: stored.append(store(f)), "write": self.write}
        exec(texts["main"] + "\nstore(f)", {"__name__": "__main__", **tools})
        return stored

    def write(self, module: str, text: str) -> None:
        file = self.folder / f"{module}.py"
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)

    def in_worker(self, stored: Stored, *folders: Path) -> Any:
        """The result of the function, on a host that has other folders than the program's."""
        self.end()
        shutil.rmtree(self.folder, ignore_errors=True)
        sys.path += map(str, folders)
        return load_function(stored.function)()

    def modules(self) -> list[tuple[str, Any]]:
        specs = {name: vars(m).get("__spec__") for name, m in [*sys.modules.items()] if name in OWN}
        return [*specs.items()]

    def end(self) -> None:
        for name, _ in self.modules():
            del sys.modules[name]
        sys.path[:] = self._path
        stored_modules.import_from({})
        importlib.invalidate_caches()


OWN = {"a", "b", "c", "p", "p.a", "p.b", "p.q", "p.q.c"}


def store(function: Any, **more: Any) -> Stored:
    spec, data = build_batch_spec("a", function, None, 1, 0, **more)
    # As an earlier release has computed it.
    assert spec.fingerprint == fingerprint(more.get("subject", function))
    return Stored(spec, data)


@pytest.fixture
def programs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Programs]:
    made = Programs(tmp_path)
    monkeypatch.setattr(functions, "user_modules", made.modules)  # not all tests as well
    monkeypatch.setattr(sys, "dont_write_bytecode", False)
    yield made
    made.end()


LAZY = "def f():\n import a\n return a.g()"
READS = "K = 0\ndef g(): return K"
COMPUTED = "K = int('0')\ndef g(): return K"
NESTED = "D = dict(m=dict(k=0))\ndef g(): return D['m']['k']"
LOCK = "import threading\nL = threading.Lock()\n"  # which cannot be stored
SETTINGS = """
    import threading
    class Settings:
        def __init__(self): self.k, self.lock = 0, threading.Lock()
        def set(self, k): self.k = k
    settings = Settings()
    def g(): return settings.k
"""
# `f` returns `X`.
CHANGES: dict[str, Files] = {
    "import in the body": {"main": LAZY, "a": "def g(): return X"},
    "import of an import": {"main": LAZY, "a": "from b import g", "b": "def g(): return X"},
    "in the body of an import": {
        "main": LAZY,
        "a": "def g():\n import b\n return b.K",
        "b": "import a\nK = X",
    },
    "in the body of a helper": {
        "main": "from a import g as f",
        "a": "def g():\n import b\n return b.K",
        "b": "from c import K",
        "c": "K = X",
    },
    "in a method": {
        "main": "class C:\n def m(s):\n  import a\n  return a.K\nf = C().m",
        "a": "from b import K",
        "b": "K = X",
    },
    "relative imports": {
        "main": "def f():\n from p.q import c\n return c.K",
        "p/__init__": "",
        "p/q/__init__": "",
        "p/q/c": "from ..a import K",
        "p/a": "from . import b\nK = b.K",
        "p/b": "K = X",
    },
    "package of an import": {
        "main": "def f():\n import p.a\n return p.K",
        "p/__init__": "K = X",
        "p/a": "",
    },
    "folders without __init__": {
        "main": "def f():\n import p.q.c\n return p.q.c.K",
        "p/q/c": "K=X",
    },
    "import_module": {
        "main": "import importlib\nf = lambda: importlib.import_module('a').K",
        "a": "import importlib\nK = importlib.import_module('b').K",
        "b": "K = X",
    },
    "import_module with a package": {
        "main": "import importlib\nf = lambda: importlib.import_module('.a', 'p').K",
        "p/a": "import importlib\nK = importlib.import_module('.c', package='p.q').K",
        "p/q/c": "K = X",
    },
    "star of a package": {
        "main": LAZY,
        "a": "from p import *\ndef g(): return b.K",
        "p/__init__": "__all__ = ['b']",
        "p/b": "K = X",
    },
    "lazy package": {
        "main": "import p\nf = lambda: p.g()",
        "p/__init__": "def __getattr__(name):\n from .b import g\n return g",
        "p/b": "def g(): return X",
    },
    "chosen by its name": {
        "main": "import p.a\nf = lambda name='g': getattr(p.a, name)()",
        "p/a": "def g(): return X",
    },
    "read by its name": {"main": "import a\na.K = X\nf = lambda: getattr(a, 'K', 0)", "a": READS},
    "singledispatch": {
        "main": "import a\nf = lambda: a.g(0)",
        "a": "import functools\n@functools.singledispatch\ndef g(x): return 0\n"
        "@g.register(int)\ndef _(x): return X",
    },
    "through a parameter": {
        "main": "import a\ndef setup(s): s.k = X\nsetup(a.settings)\nf = a.g",
        "a": SETTINGS,
    },
    "setattr through a parameter": {
        "main": "import a\ndef setup(s, key): setattr(s, key, X)\nsetup(a.settings, 'k')\nf = a.g",
        "a": SETTINGS,
    },
    "by argparse": {
        "main": "import a, argparse\np = argparse.ArgumentParser()\np.add_argument('k', type=int)\n"
        "p.parse_args([str(X)], namespace=a.settings)\nf = a.g",
        "a": SETTINGS,
    },
    "through an alias": {
        "main": "import a\ndef setup():\n m = a\n m.K = X\nsetup()\nf = a.g",
        "a": COMPUTED,
    },
    "through a getter": {
        "main": "import a\na.get().k = X\nf = a.g",
        "a": SETTINGS + "    def get(): return settings",
    },
    "by another import": {"main": "import a, b\nf = a.g", "a": COMPUTED, "b": "import a\na.K = X"},
    "assigned literal": {"main": "import a\na.K = X\nf = a.g", "a": READS},
    "read by the program": {"main": "import a\na.K = X\nf = lambda: a.K", "a": READS},
    "setattr": {"main": "import a\nsetattr(a, 'K', X)\nf = a.g", "a": READS},
    "computed default": {"main": "import a\na.K = X\nf = a.g", "a": COMPUTED},
    "new variable": {"main": "import a\na.K = X\nf = a.g", "a": "def g(): return K"},
    "function that configures": {
        "main": "import a\ndef setup(): a.configure(X)\nsetup()\nf = a.g",
        "a": COMPUTED + "\ndef configure(k):\n global K\n K = k",
    },
    "item": {"main": "from a import *\nD['k'] = X\nf = g", "a": "D = {}\ndef g(): return D['k']"},
    "item of a computed one": {
        "main": "import a\na.D.update(k=X)\nf = a.g",
        "a": "D = dict(k=0)\ndef g(): return D['k']",
    },
    "item of an item": {"main": "import a\na.D['m'][str('k')] = X\nf = a.g", "a": NESTED},
    "update of an item": {"main": "import a\na.D['m'].update(k=X)\nf = a.g", "a": NESTED},
    "item beside one that it writes": {
        "main": "import a\na.D['k'] = X\nf = a.g",
        "a": "D = {'k': 0, 'seen': []}\ndef g(): return D['seen'].append(1) or D['k']",
    },
    "setattr of a computed one": {"main": "import a\nsetattr(a, 'K', X)\nf = a.g", "a": COMPUTED},
    "setattr in a loop": {
        "main": "import a\nfor name in ['k']: setattr(a.settings, name, X)\nf = a.g",
        "a": SETTINGS,
    },
    "vars": {"main": "import a\nvars(a.settings).update(k=X)\nf = a.g", "a": SETTINGS},
    "__dict__": {"main": "import a\na.settings.__dict__['k'] = X\nf = a.g", "a": SETTINGS},
    "slot": {
        "main": "import a\na.s.k = X\nf = a.g",
        "a": "class S: __slots__ = 'k', 'l'\ns = S()\ns.k = 0\ndef g(): return s.k",
    },
    "instead of a default of the first call": {
        "main": "import a\na.K = X\nf = a.g",
        "a": "K = None\ndef g():\n global K\n if K is None:\n  K = 0\n return K",
    },
    "one of two constants": {"main": "import a\na.K = X if a else 7\nf = a.g", "a": COMPUTED},
    "after an import in a function": {
        "main": "from a import g as f\ndef setup():\n import a\n a.K = X\nsetup()",
        "a": COMPUTED,
    },
    "attribute": {"main": "import a\na.settings.k = X\nf = a.g", "a": SETTINGS},
    "method that sets": {"main": "from a import *\nsettings.set(X)\nf = g", "a": SETTINGS},
    "attribute of a class": {
        "main": "import a\na.C.k = X\nf = a.C().m",
        "a": "class C:\n k = 0\n def m(s): return s.k",
    },
    "replaced function": {
        "main": "import a\na.h = lambda: X\nf = a.g",
        "a": "def h(): return 0\ndef g(): return h()",
    },
    "registry": {
        "main": "import a, b\nf = a.g",
        "a": "R = {}\ndef add(h): R[h.__name__] = h\n@add\ndef i(): 0\ndef g(): return R['h']()",
        "b": "import a\n@a.add\ndef h(): return X",
    },
    "before another import": {
        "main": "import b\nb.K = X\nimport a\nf = a.g",
        "a": "import b, types\nN = types.SimpleNamespace(k=b.K)\ndef g(): return N.k",
        "b": "K = 0",
    },
    "after another import": {
        "main": "import a, b\nb.K = X + 5\nf = lambda: a.g() + b.K",
        "a": "from b import K\nimport b\nL = b.K * 4\ndef g(): return K + L",
        "b": "K = -1",
    },
    "before a star": {
        "main": "import b\nb.K = X\nimport a\nf = a.g",
        "a": "from b import *\ndef g(): return L and K",
        "b": "import threading\nK, L = 0, threading.Lock()",
    },
    "in a module of the body": {"main": "import a\na.K = X\ndel a\n" + LAZY, "a": READS},
    "behind a module of the body": {
        "main": "import b\nb.K = X\n" + LAZY,
        "a": "import b\ndef g(): return b.K",
        "b": "K = 0",
    },
    "instance of the program's class": {
        "main": "import a\nclass C: k = X\na.K = C()\nf = lambda: type(a.g()) is C and a.g().k",
        "a": READS,
    },
}
# `f` returns 0.
NO_CHANGES: dict[str, Files] = {
    "comment": {"main": LAZY, "a": "from b import g", "b": "# X\ndef g(): return 0"},
    "module that it does not import": {
        "main": LAZY,
        "a": READS + "\nif __name__ == '__main__':\n import b",
        "b": "X",
    },
    "the same attribute of another object": {
        "main": "import a\ndef setup(s): s.T = s\nf = a.g",
        "a": "import time\nT = time.time()\ndef g(): return T and 0",
    },
    "what it counts through a parameter": {
        "main": "from a import g as f\nif X == 1: f()",
        "a": "class S: pass\ns = S()\ns.n = 0\ndef h(t): t.n += 1\ndef g(): return h(s) or 0",
    },
    "what an import assigns in each worker": {
        "main": "import a, b\nf = a.g",
        "a": "import b, c\ndef g(): return c.T and 0",
        "b": "import c, time\nc.T = time.time()",
        "c": "T = int()",
    },
    "whether it was imported": {"main": "if X == 1: import a\n" + LAZY, "a": READS},
    "variable that it does not read": {"main": "import a\na.L = X\nf = a.g", "a": READS},
    "the same value": {"main": "import a\nif X == 1: a.K = 0\nf = a.g", "a": READS},
    "model that a call has loaded": {
        "main": "import a\nif X == 1: a.g()\nf = a.g",
        "a": """
            import threading
            M, C, S = None, {}, {"calls": 0}
            def g():
                global M
                M = M or threading.Lock()
                C[len(C)] = S["calls"] = 1
                return 0
        """,
    },
    "what the import has set": {
        "main": "from a import g as f",
        "a": """
            import threading, time
            L, T = None, time.time()
            def setup():
                global L
                L = threading.Lock()
            setup()
            def g(): return L and T and 0
        """,
    },
    "connection that a call has opened": {
        "main": "def f():\n from a import c\n return c.get()\nimport a\nif X == 1: a.c.get()",
        "a": """
            import threading
            class Client:
                def get(self):
                    self.connection = threading.Lock()
                    return 0
            c = Client()
        """,
    },
    "what it keeps in a module of its body": {
        "main": LOCK + "def f():\n import a\n from a import C\n"
        " a.M = C[0] = threading.Lock()\n return a.M and 0\nf()",
        "a": "M = None\nC = {}",
    },
    "model that a call has loaded in one line": {
        "main": "from a import g as f\nif X == 1: f()",
        "a": LOCK + "M = None\ndef g():\n global M\n M = M or L\n return 0",
    },
    "what it keeps below an item": {
        "main": "from a import g as f\nif X == 1: f()",
        "a": "S = {'calls': []}\ndef g(): return S['calls'].append(1) or 0",
    },
    "what the import has filled": {
        "main": "from a import g as f",
        "a": LOCK + "D = {}\ndef fill(d): d[0] = L\nfill(D)\ndef g(): return D[0] and 0",
    },
    "optional import": {
        "main": "from a import g as f",
        "a": "L = None\ntry: from b import L\nexcept ImportError: pass\ndef g(): return L and 0",
        "b": LOCK,
    },
    "what the import has set in a class": {
        "main": "import b\nfrom a import g as f",
        "b": "K = 0",
        "a": "import sys\nclass C: k = None\nC.k = hasattr(sys.modules.get('b'), 'K')\n"
        "def g(): return int(C.k)",
    },
    "table of functions": {
        "main": "from a import g as f",
        "a": LOCK + "import b\nT = [b.h, lambda: L and 0]\ndef g(): return T[1]()",
        "b": "def h(): pass",
    },
    "what the program closes afterwards": {
        "main": "import a\nf = a.g\nend = lambda: (a.close(), a.client.close())",
        "a": """
            import threading
            class Client:
                def __init__(self): self.pool = threading.Lock()
                def close(self): self.pool = None
            L, client = threading.Lock(), Client()
            def close():
                global L
                L = None
            def g(): return L and client.pool and 0
        """,
    },
    "members of an enum": {
        "main": "from a import g as f",
        "a": "import enum\nclass E(enum.Enum):\n A = 0\ndef g(): return E.A.value",
    },
}


@pytest.mark.slow
@pytest.mark.parametrize("name", CHANGES)
def test_what_decides_the_results_counts_and_reaches_the_workers(
    programs: Programs, name: str
) -> None:
    first, again, other = (programs.run(CHANGES[name], n)[0] for n in (1, 1, 2))
    assert (first.matches(again), first.matches(other)) == (True, False)
    assert programs.in_worker(other) == 2


@pytest.mark.slow
@pytest.mark.parametrize("name", NO_CHANGES)
def test_nothing_else_counts(programs: Programs, name: str) -> None:
    first, other = (programs.run(NO_CHANGES[name], n)[0] for n in (1, 2))
    assert first.matches(other)
    assert programs.in_worker(other) == 0


@pytest.mark.slow
@pytest.mark.parametrize("change", ["write('a', 'def g(): return 22')", "import a; a.K = 22"])
def test_other_code_in_the_same_program_gets_other_workers(programs: Programs, change: str) -> None:
    main = f"{'import a' * ('a.K' in change)}\n{LAZY}\nstore(f)\nstore(f)\n{change}"
    first, again, other = programs.run({"main": main, "a": READS})
    assert first.spec.program == again.spec.program != other.spec.program
    assert programs.in_worker(other) == 22


# `g` returns 1, and after the edit 22.
EDITS = {
    "function": "def g(): return Y",
    "helper": "def h(): return Y\ndef g(): return h()",
    "default": "def g(k=Y): return k",
    "literal": "K = Y\ndef g(): return K",
    "method": "class C:\n def m(s): return Y\ndef g(): return C().m()",
    "field": "import dataclasses as d\n@d.dataclass\nclass C:\n k: int = Y\ndef g(): return C().k",
    "decorated": "def d(h): return lambda: h()\n@d\ndef h(): return Y\ndef g(): return h()",
}


@pytest.mark.slow
@pytest.mark.parametrize("before", ["", "store(a.g)"], ids=["before any map", "between two"])
@pytest.mark.parametrize("name", EDITS)
def test_a_module_that_was_edited_after_its_import_is_refused(
    programs: Programs, name: str, before: str
) -> None:
    old, new = (EDITS[name].replace("Y", number) for number in ("1", "22"))
    main = f"import a\n{before}\nwrite('a', {new!r})\nf = a.g"
    with pytest.raises(BadArgument, match="module 'a' was edited after it was imported"):
        programs.run({"main": main, "a": old})


@pytest.mark.slow
@pytest.mark.parametrize("name", EDITS)
def test_without_cached_bytecode_an_edit_is_noticed_or_has_no_effect(
    programs: Programs, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    monkeypatch.setattr(sys, "dont_write_bytecode", True)
    old, new = (EDITS[name].replace("Y", number) for number in ("1", "22"))
    (unedited,) = programs.run({"main": "from a import g as f", "a": old})
    with suppress(BadArgument):
        (edited,) = programs.run({"main": f"from a import g as f\nwrite('a', {new!r})", "a": old})
        assert not edited.matches(unedited) or programs.in_worker(edited) == 1


@pytest.mark.parametrize(
    "edit",
    [
        "write('a', '\"Text.\"\\n# more\\ndef g(): return 1\\ndef h(): return 22')",
        "import os; os.remove(a.__file__)",
    ],
)
def test_an_edit_of_what_the_function_does_not_use_is_no_change(
    programs: Programs, edit: str
) -> None:
    main = f"import a\nf = a.g\nstore(f)\n{edit}"
    first, later = programs.run({"main": main, "a": "def g(): return 1\ndef h(): return 1"})
    assert (first.matches(later), programs.in_worker(later)) == (True, 1)


def test_a_reload_gives_the_version_of_the_next_program(programs: Programs) -> None:
    new = "def g(): return 22"
    (restarted,) = programs.run({"main": "from a import g as f", "a": new})
    main = f"import a, importlib\nf = a.g\nstore(f)\nwrite('a', {new!r})\nimportlib.reload(a)"
    first, reloaded, held = programs.run({"main": main + "\nstore(a.g)", "a": "def g(): return 1"})
    assert reloaded.matches(restarted) and held.matches(first)
    assert [programs.in_worker(each) for each in (reloaded, held)] == [22, 1]


def test_an_assignment_in_an_earlier_cell_of_a_notebook_counts(
    programs: Programs, monkeypatch: pytest.MonkeyPatch
) -> None:
    notebook = type(sys)("__main__")
    monkeypatch.setitem(sys.modules, "__main__", notebook)
    main = """
        import sys
        variables = vars(sys.modules["__main__"])
        variables["_ih"] = ["import a", "a.K = 3"]
        exec("import a; a.K = 3", variables)
        f = variables["a"].g
    """
    assert programs.in_worker(programs.run({"main": main, "a": COMPUTED})[0]) == 3


def test_a_value_that_cannot_be_stored_is_named(programs: Programs) -> None:
    main = "import a, threading\na.K = threading.Lock()\nf = a.g"
    with pytest.raises(BadArgument, match=r"uses a\.K, whose value cannot be stored"):
        programs.run({"main": main, "a": READS})


NAMED_EDITS: dict[str, Files] = {
    "f": {"main": "K = 0\ndef f(): return K + X"},
    "g": {"main": "def g(): return X\ndef h(): return g() + h()\ndef f(): return h()"},
    "START": {"main": "START, K = X, 0\ndef f(): return START + K"},
    "k": {"main": "from functools import partial\nf = partial(lambda j, k: k, 0, X)"},
    "C.m": {"main": "class C:\n def m(s): return X\nc = C()\ndef f(): return c.m()"},
    "args.k": {"main": "import argparse\nargs = argparse.Namespace(k=X)\nf = lambda: args.k"},
    "a.K": {"main": "import a\nf = lambda: a.K", "a": "K = int('X')"},
    "module b": CHANGES["import of an import"],
}


@pytest.mark.slow
@pytest.mark.parametrize("name", NAMED_EDITS)
def test_the_error_names_only_what_differs(programs: Programs, name: str) -> None:
    old, new = (programs.run(NAMED_EDITS[name], number)[0].spec for number in (1, 2))
    error = changed_code_error("", CodeVersion.of(new), new.parts, [CodeVersion.of(old)])
    assert f"(it differs in {name})." in str(error)


def test_the_version_of_an_earlier_release_stays_the_same_code(programs: Programs) -> None:
    (stored,) = programs.run(CHANGES["import of an import"])
    earlier = stored._replace(spec=msgspec.structs.replace(stored.spec, modules_fingerprint=""))
    assert stored.matches(earlier) and earlier.matches(stored)


@pytest.mark.slow
def test_a_wrapper_is_no_part_of_the_version() -> None:
    wrapped = [store(partial(wrapper, abs), subject=abs) for wrapper in (map, filter)]
    assert [each.matches(store(abs)) for each in wrapped] == [True, True]
    assert not store(partial(map, len), subject=len).matches(wrapped[0])


BESIDE = {
    "main": "from a import g as f",
    "a": "import pathlib\ndef g(): return pathlib.Path(__file__).with_name('b.py').read_text()",
    "b": "data",
}


def test_a_module_finds_its_data_in_the_copy_of_another_host(programs: Programs) -> None:
    (stored,) = programs.run(BESIDE)
    assert (
        programs.in_worker(stored, shutil.copytree(programs.folder, programs.root / "copy"))
        == "data"
    )


def test_a_function_with_paths_into_an_ended_ray_is_not_loaded(programs: Programs) -> None:
    folder = "session_{}/runtime_resources/working_dir_files/_ray_pkg_1"
    (stored,) = programs.run(BESIDE, under=folder.format(1))
    with pytest.raises(FileNotFoundError, match="call map again"):
        programs.in_worker(stored, programs.root / folder.format(2))
