"""A fingerprint changes with all that decides the results, and with nothing else."""

import json
import os
import subprocess
import sys
import textwrap
from datetime import date
from functools import partial
from pathlib import Path
from types import ModuleType
from typing import Any

import pytest

from raycons.runtime.user_code.fingerprint import data_fingerprint, fingerprint

# Each program defines `f`. `X` is replaced by 1, and by 2.
CHANGES = {
    "constant": "def f(n): return n + X",
    "operator": "f = eval('lambda n: n ' + '?+-'[X] + ' n')",
    "nested function": "def f(n): return [k + X for k in n]",
    "default": "def f(n, k=X): return n + k",
    "keyword default": "def f(n, *, k=X): return n + k",
    "name of a keyword": "def f(n): return dict(aX=n)",
    "global": "K = X\ndef f(n): return n + K",
    "global container": "K = {'a': [X]}\ndef f(n): return K['a'][n]",
    "helper": "def g(n): return X\ndef f(n): return g(n)",
    "cached helper": "@functools.cache\ndef g(n): return X\ndef f(n): return g(n)",
    "closure": "def make(k): return lambda n: n + k\nf = make(X)",
    "swapped closures": "def m(k): return lambda: k\na, b = m(X), m(3 - X)\nf = lambda: a() - b()",
    "attribute of a function": "def f(n): return f.k\nf.k = X",
    "builtin": "f = [0, abs, len][X]",
    "method of a builtin": "f = 'aX'.join",
    "method of a class": "f = [0, str.upper, str.lower][X]",
    "function of a library": "import json; f = [0, json.dumps, json.loads][X]",
    "ufunc": "import numpy; f = [0, numpy.sin, numpy.cos][X]",
    "itemgetter": "import operator; f = operator.itemgetter(X)",
    "pattern": "import re; f = re.compile('aX').match",
    "partial": "f = functools.partial(pow, X)",
    "keyword of a partial": "f = functools.partial(round, ndigits=X)",
    "class with arguments": "class C:\n def __call__(s, n): pass\nf = functools.partial(C, X)",
    "instance": "class C:\n def __call__(s, n): return s.k\nf = C(); f.k = X",
    "slots": "class C:\n __slots__ = 'k',\n def __call__(s, n): return s.k\nf = C(); f.k = X",
    "bound method": "class C:\n def m(s, n): return s.k\nc = C(); c.k = X; f = c.m",
    "setter": "class C:\n def fit(s, k): s.k = k\n def __call__(s): s.k\nf = C(); f.fit(X)",
    "base class": "class B:\n def m(s): return X\nclass f(B): pass",
    "class attribute": "class f:\n K = X",
    "property": "class f:\n @property\n def k(s): return X",
    "enum": "import enum\nclass E(enum.Enum):\n A = X\nf = lambda: E.A",
    "array": "import numpy; W = numpy.full(9999, 1); W[5000] = X; f = lambda n: W[n]",
    "arguments": "import argparse; A = argparse.Namespace(k=X); f = lambda n: A.k",
    "Ray task": "import ray\n@ray.remote\ndef g(): return X\nf = lambda: g.remote()",
    "Ray actor": "import ray\n@ray.remote\nclass A:\n def m(s): return X\nf = lambda: A.remote()",
    "moved model": "M = 'aX'\ndef f(n):\n global M\n M = M.upper()",
    "item beside a written one": "P = {'model': X}\ndef f(n):\n P['q'] = n\n return P",
    "stored value": "K = [X]\ndef f(n):\n out = {}\n out[n] = K\n return out",
    "value of an enum": "import enum\nE = enum.Enum('E', {'A': 0, 'B': X}); f = lambda: E(0)",
    "read-only mapping": "import types; K = types.MappingProxyType({'a': X}); f = lambda: K",
    "view of keys": "K = {X: 0}.keys(); f = lambda: K",
    "view of values": "K = {0: X}.values(); f = lambda: K",
    "subclass of set": "class S(set): pass\nK = S([X]); f = lambda: K",
    "floats": "K = [0.5, X.5]; f = lambda: K",
    "object as a whole": "class C: pass\nc = C(); c.a = 0; c.k = X; f = lambda: (c.a, [c])",
    "object in a lambda": "class C: pass\nc = C(); c.a = 0; c.k = X; f = lambda: (c.a, lambda: c)",
    "object with a method": "class C:\n def m(s): s.k\nc = C(); c.k = X; f = lambda: c.m()",
    "beside a counter": "class C:\n def m(s): s.n += 1\nc = C(); c.k = X; f = lambda: c.m()",
    "model of pydantic": "import pydantic\nclass f(pydantic.BaseModel):\n k: int = X",
}
NO_CHANGES = {
    "lines": "exec('\\n' * X + 'def f(n):' + '\\n' * X + ' return n')",
    "docstring": "def f(n):\n 'Version X.'\n return n + 5",
    "unused global": "K = X\ndef f(n): return n",
    "order of a dictionary": "K = dict([('a', 1), ('b', 2)][::3 - 2 * X]); f = lambda: K",
    "shared objects": "a = [1]; K = [a, a if X == 1 else [1]]; f = lambda: K",
    "counter": "calls = X\ndef f(n):\n global calls\n calls += 1",
    "counter in a closure": "def m(c):\n def f():\n  nonlocal c\n  c += 1\n return f\nf = m(X)",
    "counter in a dictionary": "S = {'n': X}\ndef f(n): S['n'] += 1",
    "cache": "C = {}\ndef f(n): C[str(n).lower()] = n\nf(X)",
    "list of calls": "L = []\ndef g(n): L.append(n)\ndef f(n): return len(L), g(n)\nf(X)",
    "cache of functools": "@functools.cache\ndef f(n): return n\nf(X)",
    "lazy global": """
        model = None
        def load():
            global model
            if model is None:
                model = [7]
        def f(n): return load() or model[n]
        if X == 2: f(0)
    """,
    "lazy attribute": """
        class C:
            def __init__(self): self.calls, self.cache = 0, {}
            def load(self): self.model = [7]
            @functools.cached_property
            def size(self): return 7
            def __call__(self, n):
                self.calls += 1
                self.cache[n] = self.load(), self.size
        f = C()
        if X == 2: f(0)
    """,
    "client with a counter": """
        class Usage:
            def __init__(self): self.calls = 0
            def count(self): self.calls += 1
        class Client:
            def __init__(self): self.usage, self.cache = Usage(), {}
            def ask(self, n): self.cache[n] = self.usage.count()
        client = Client()
        def f(n): return client.ask(n)
        if X == 2: f(0)
    """,
    "lazy attribute of a class": """
        class Model:
            loaded = None
            @classmethod
            def get(cls):
                if cls.loaded is None:
                    cls.loaded = [7]
        def f(n): return Model.get()
        if X == 2: f(0)
    """,
    "lazy attribute of a namespace": """
        import types
        state = types.SimpleNamespace(k=1)
        def load(): state.model = [7]
        def f(n): return load() or state.model
        if X == 2: f(0)
    """,
    "unread argument": "import argparse; A = argparse.Namespace(k=0, limit=X); f = lambda: A.k",
    "unread field": "class C: pass\nc = C(); c.k = 0; c.limit = X; f = (lambda c: lambda: c.k)(c)",
    "order of a set of enums": """
        import enum
        class E(enum.IntEnum):
            A, B = 0, 8
        K = set([E.A, E.B][::3 - 2 * X]); f = lambda: K
    """,
    "order of a subclass of set": "class S(set): pass\nK = S([0, 8][::3 - 2 * X]); f = lambda: K",
    "proxy that cannot load": """
        import numpy
        class Proxy:
            __class__ = property(lambda self: 1 / 0)
        f = functools.partial(print, Proxy())
    """,
    "counter of itertools": "import itertools; K = itertools.count(X); f = lambda: next(K)",
    "random generator": "from random import random, Random; R = Random(); f = lambda: (R, random)",
    "lock": "import threading; L = threading.Lock(); f = lambda: L",
    "line of an annotated class": "exec('\\n' * X + 'class f:\\n k: int = 1')",
    "class that was pickled": "import copy\nclass f: pass\nif X == 2: copy.copy(f())",
    "deep list": "K = []\nfor _ in range(5000): K = [K]\nf = lambda: K",
    "recursion": "def f(n): return g(n)\ndef g(n): return f(n)",
}


def function_of(program: str, number: int) -> Any:
    variables: dict[str, Any] = {"__name__": "__main__"}
    exec("import functools\n" + textwrap.dedent(program).replace("X", str(number)), variables)
    return variables["f"]


@pytest.mark.slow
@pytest.mark.parametrize("name", CHANGES)
def test_what_decides_the_results_counts(name: str) -> None:
    first, again, other = (fingerprint(function_of(CHANGES[name], n)) for n in (1, 1, 2))
    assert first == again != other


@pytest.mark.slow
@pytest.mark.parametrize("name", NO_CHANGES)
def test_nothing_else_counts(name: str) -> None:
    first, other = (function_of(NO_CHANGES[name], n) for n in (1, 2))
    assert fingerprint(first) == fingerprint(other)
    assert data_fingerprint(first) == data_fingerprint(other)


@pytest.mark.parametrize("name", ["default", "global", "closure", "partial", "instance"])
def test_data_counts_also_between_versions_of_python(name: str) -> None:
    assert len({data_fingerprint(function_of(CHANGES[name], n)) for n in (1, 2)}) == 2


def test_a_value_that_cannot_be_taken_apart_counts_by_its_class() -> None:
    assert fingerprint(partial(print, sys.stdin)) != fingerprint(partial(print, (n for n in ())))


def test_the_state_of_a_run_in_objects_of_packages_does_not_count(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def made(module: str, name: str, **attributes: Any) -> Any:
        if module not in sys.modules or not hasattr(sys.modules[module], name):
            monkeypatch.setitem(sys.modules, module, ModuleType(module))
            setattr(sys.modules[module], name, type(name, (), {"__module__": module}))
        value = getattr(sys.modules[module], name)()
        vars(value).update(attributes)
        return value

    def of_run(run: int, function: Any = abs, words: str = "a") -> str:
        logger = made("loguru._logger", "Logger", _core=run)
        compiled = made("numba.core.dispatcher", "Dispatcher", py_func=function, uuid=run)
        vectorizer = made("sklearn.text", "Vectorizer", words=words, _stop_words_id=run)
        return fingerprint([logger, compiled, vectorizer])

    assert of_run(1) == of_run(2)
    assert len({of_run(1), of_run(1, function=len), of_run(1, words="b")}) == 3


def test_the_class_of_many_objects_is_examined_once(monkeypatch: pytest.MonkeyPatch) -> None:
    examined: list[Any] = []
    monkeypatch.setattr("raycons.runtime.user_code.fingerprint.library_parts", examined.append)
    fingerprint([date.fromordinal(day) for day in range(1, 100)])
    assert len(examined) == 1


PROGRAM = """
import dataclasses, json, pathlib
import jsonschema
import helpers, stages.jobs
from helpers import clean
from raycons.runtime.user_code.fingerprint import fingerprint

DATA = pathlib.Path(__file__).parent / "data"
WORDS = {"a", "b", "c", "d", "e"}
VALID = jsonschema.Draft7Validator({"type": "string"})

@dataclasses.dataclass(frozen=True)
class Options:
    tags: frozenset = frozenset("xyz")

def own(page, options=Options()):
    return page in {"p", "q", "r"} or page in WORDS or DATA / page or VALID.is_valid(page)

def late(page):
    import lazy
    return lazy.K

functions = {
    "own": own, "late": late, "imported": clean, "attribute": lambda page: helpers.label(page),
    "registered": helpers.handle, "relative": stages.jobs.late,
}
print(json.dumps({name: fingerprint(each) for name, each in functions.items()}))
"""
HELPERS = """
import os, re, threading, time
from settings import PREFIX

STARTED, LOCK, HERE = time.time(), threading.Lock(), os.path.dirname(__file__)
SPACE = " +"
PATTERN = re.compile(SPACE)

def clean(text):
    with LOCK:
        return PATTERN.sub(" ", text), STARTED, HERE

def label(text):
    return PREFIX + text

HANDLERS = {}

def register(function):
    HANDLERS[function.__name__] = function

@register
def html(text):
    return "<p>"

def handle(text):
    return HANDLERS["html"](text)

def unused():
    return "unused"
"""
FILES = {
    "job": PROGRAM,
    "helpers": HELPERS,
    "settings": "PREFIX = 'a' + '/'",
    "lazy": "K = 10",
    "stages/jobs": "def late(page):\n from . import limits\n return limits.K",
    "stages/limits": "K = 10",
}


def fingerprints(folder: Path, seed: int, edits: dict[str, str]) -> dict[str, str]:
    (folder / "stages").mkdir(parents=True)
    for name, text in FILES.items():
        for old, new in edits.items():
            text = text.replace(old, new)
        (folder / f"{name}.py").write_text("# a comment\n" * seed + text)
    environment = os.environ | {"PYTHONHASHSEED": str(seed)}
    printed = subprocess.check_output([sys.executable, folder / "job.py"], env=environment)
    return dict(json.loads(printed))


def test_an_installed_package_counts_only_by_the_function_that_is_called(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def installed(outer: int, inner: int) -> str:
        folder = tmp_path / f"{outer}-{inner}"
        (folder / "jobs-1.dist-info").mkdir(parents=True)
        (folder / "jobs-1.dist-info" / "RECORD").write_text("jobs.py,,")
        (folder / "jobs.py").write_text(f"def g(): return {inner}\ndef f(): return g() + {outer}")
        module = ModuleType("jobs")
        module.__file__ = str(folder / "jobs.py")
        monkeypatch.setitem(sys.modules, "jobs", module)
        exec((folder / "jobs.py").read_text(), vars(module))
        return fingerprint(partial(module.f))

    assert installed(1, 1) == installed(1, 2) != installed(2, 1)


@pytest.mark.usefixtures("processes")
def test_a_program_with_modules_is_the_same_in_another_process_and_folder(tmp_path: Path) -> None:
    first = fingerprints(tmp_path / "a", 1, {})
    assert fingerprints(tmp_path / "b", 2, {'"unused"': '"edited"'}) == first
    edits = {'"data"': '"other"', '" +"': '" *"', "'a' +": "'b' +", "K = 10": "K = 11"}
    edited = fingerprints(tmp_path / "c", 1, edits | {"<p>": "<b>"})
    assert [name for name in first if first[name] == edited[name]] == []
