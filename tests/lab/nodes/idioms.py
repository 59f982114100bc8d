"""Ways to change the persistent fields `f` and `g` of a node `s`.

Each line has the initial value of `f`, and the code of two handlers.
"""

import bisect
import collections
import copy
import dataclasses
import heapq
import json
import pickle
import random
import types

import numpy as np

MODULES = bisect, copy, dataclasses, heapq, json, pickle, random, types
NAMES = {
    **{module.__name__: module for module in MODULES},
    **{name: getattr(collections, name) for name in collections.__all__},
    "np": np,
    "M": dataclasses.make_dataclass("M", [("x", int, 0)]),
    "F": dataclasses.make_dataclass("F", ["xs"], frozen=True),
    "NT": collections.namedtuple("NT", "a b"),
}

# As in Python, and without a remark.
EXACT = [
    "[1,5] | bisect.insort(s.f,3) | pass",
    "[1,2,3,4] | random.Random(1).shuffle(s.f) | pass",
    "[1,2,3,4] | np.random.default_rng(3).shuffle(s.f) | pass",
    "[1] | s.f += [2] | s.f *= 2",
    "{'k':[1]} | s.f['k'] += [2] | s.f['k'].sort(key=lambda x:-x)",
    "{} | s.f.setdefault(1,set()).add(2) | s.f.setdefault(1,set()).add(3)",
    "{1,2,3} | s.f -= {1}; s.f ^= {7} | s.f.pop()",
    "{1,2} | s.f.update(x for x in (5,6)) | s.f.intersection_update([1,5])",
    "{1:2,3:4} | s.f.popitem() | s.f.update([(5,[])], a=1)",
    "[1,2,3,4] | s.f[::2] = [8,9] | del s.f[-1:]",
    "[[1],[2]] | s.f[0], s.f[1] = s.f[1], s.f[0] | s.f[0].append(4)",
    "[] | s.f = [[]]*2 | s.f[0].append(1)",
    "[] | s.v = s.f | s.v.append(1)",
    "{'k':[]} | s.v = s.f['k'] | s.v.append(1)",
    "[1] | s.g = [2]; s.f, s.g = s.g, s.f | s.f.append(3)",
    "[[1]] | s.g = copy.deepcopy(s.f) | s.f[0].append(2)",
    "[[1]] | s.g = copy.copy(s.f) | s.f[0].append(2)",
    "{'a':[1]} | s.g = json.dumps(s.f) | s.f = pickle.loads(pickle.dumps(s.f))",
    "F([1]) | s.f.xs.append(2) | s.f = dataclasses.replace(s.f)",
    "F([1]) | s.g = dataclasses.asdict(s.f) | s.g['xs'].append(1)",
    "F([1]) | dataclasses.asdict(s.f)['xs'].append(1) | pass",
    "NT(1,[]) | s.f.b.append(1) | s.f = s.f._replace(a=2)",
    "{'a':1} | s.f = s.f.fromkeys(s.f, 0) | pass",
    "0 | setattr(s,'f',3) | pass",
    "0 | s.f = float('-inf') | s.g = True",
    "{} | s.v = {}; s.f = s.v | s.v[1] = 2; s.f = s.v",
    "{} | s.v = []; s.f = {'log': s.v} | s.v.append(1); s.f = {'log': s.v}",
    "[] | s.v = [1]; s.f.append(s.v) | s.f.pop(); s.v.clear()",
    "[] | s.v = [1]; s.f.append(list(s.v)) | s.v.clear()",
    "[] | s.v = {'m2': [1]}; s.f = s.v['m2'] | s.f.append(2)",
    "[1] | s.g = [s.f]; s.f = [] | s.f.append(2); s.g[0].append(3)",
    "[[1]] | s.v = s.f.pop(); s.g = s.v | s.g.append(2)",
    "[1] | s.g = s.f; s.f.sort() | s.f.append(2); s.g = s.f",
    "[3,1] | h = s.f.copy(); heapq.heapify(h); s.f = h | pass",
]

# The handler fails.
ERRORS = [
    "[1,5] | heapq.heappush(s.f,0) | pass",
    "[1,5] | heapq.heappop(s.f) | pass",
    "{} | r = {}; s.f[1] = r; r['a'] = 1 | pass",
    "{} | r = s.f[1] = {}; r['a'] = 1 | pass",
]

# The field changes, but its journal does not.
BYPASSES = [
    "[5,1,3] | heapq.heapify(s.f) | pass",
    "[1,5] | heapq.heapreplace(s.f,9) | pass",
    "[1,5] | heapq.heappush(s.f,7); heapq.heappop(s.f) | pass",
    "{'k':[1]} | heapq.heappush(s.f['k'],0) | pass",
    "0 | vars(s).update(f=3) | pass",
]

# The field f misses a change.
STALE = [
    "[] | r = []; s.f = r; r.append(1) | pass",
    "None | r = s.f = {'n':0}; r['n'] = 1 | pass",
    "{} | s.v = s.f[1] = {'acks':0} | s.v['acks'] += 1",
    "[] | s.v = {'done':False}; s.f.append(s.v) | s.v['done'] = True",
    "[] | s.v = [1]; s.f = s.v | s.v.append(2)",
    "[] | s.g = s.f | s.g.append(2)",
    "[] | s.g = []; s.f.append(s.g) | s.g.append(2)",
    "{'k':[]} | s.g = s.f['k'] | s.g.append(2)",
    "[1] | old = s.f; s.f = []; s.f = old; old.append(2) | pass",
    "{} | s.g = s.f[1] = {} | s.g['n'] = 1",
    "{} | s.v = []; s.f[1] = s.v | s.v.append(1); s.f[2] = s.v",
    "0 | s.v = [[1]]; s.f = F(s.v) | s.v[0].append(2)",
    "0 | s.f = s.v = [1] | s.v[0] = np.zeros(2)",
]

# They differ from Python, but every change reaches the field.
COPIES = [
    "{} | r = {'n':0}; s.f[1] = r; s.f[1]['n'] += 1; s.g = r['n'] | pass",
    "[1] | s.g = type(s.f) is list | pass",
]

# Unsupported values.
REFUSED = [
    "0 | s.f = 2**160 | pass",
    "deque() | s.f.append(1) | pass",
    "defaultdict(set) | s.f[1].add(1) | pass",
    "Counter() | s.f[1] += 1 | pass",
    "OrderedDict() | s.f[1] = 1 | pass",
    "M() | s.f.x = 1 | pass",
    "[] | s.f.append(M()) | s.f[0].x = 1",
    "np.zeros(2) | s.f[0] = 1 | pass",
    "0 | s.f = np.max([1,2]) | pass",
    "bytearray(1) | s.f[0] = 1 | pass",
    "types.SimpleNamespace(a=1) | s.f.a = 2 | pass",
]
