"""A persistent field behaves like a plain one, or an error or a remark says that it does not."""

import pickle
import re
from random import Random
from types import SimpleNamespace

import cloudpickle
import pytest

from raycons.lab import Experiment, Faults, Node, NodeError, Scenario, check, persistent
from raycons.lab.nodes import copies
from tests.work import counted_calls

from . import idioms
from .test_host import record, run, started


def protocol(idiom):
    initial, *handlers = idiom.split(" | ")

    class Idiom(Node):
        replicas = 1
        f, g, has_run = persistent(eval(initial, idioms.NAMES)), persistent(None), persistent(False)

        def on_start(self):
            if not self.has_run:
                self.has_run = True
                self.set_timer("run", 0.1, number=0)

        def on_run(self, number):
            exec(handlers[number], idioms.NAMES, {"s": self})
            if number == 0:
                self.set_timer("run", 0.1, number=1)

    return Idiom


def in_python(idiom):
    initial, *handlers = idiom.split(" | ")
    plain = SimpleNamespace(f=eval(initial, idioms.NAMES), g=None)
    for code in handlers:
        exec(code, idioms.NAMES, {"s": plain})
    return plain


def scenario(idiom):
    x = Scenario(protocol(idiom))
    x.fire("m1", "run"), x.fire("m1", "run")
    return x


def experiment(idiom):
    x = Experiment(protocol(idiom))
    x.run(0.5)
    return x


def is_safe(verdict):
    """An experiment with these nodes has no reads or decisions to check."""
    return verdict.invariant in (None, "inconclusive")


def crashed(x):
    x.kill("m1"), x.restart("m1")
    return x


@pytest.mark.parametrize("start", [scenario, experiment])
class TestIdioms:
    @pytest.mark.slow
    def test_most_are_exact_and_have_no_remark(self, start):
        for idiom in idioms.EXACT:
            x, plain = crashed(start(idiom)), in_python(idiom)
            assert is_safe(x.check()) and not x.check().remarks, idiom
            assert (x.nodes["m1"].f, x.nodes["m1"].g) == (plain.f, plain.g), idiom

    def test_a_copy_keeps_its_own_changes(self, start):
        for idiom in idioms.COPIES:
            assert crashed(start(idiom)).nodes["m1"].f == in_python(idiom).f, idiom

    @pytest.mark.slow
    def test_a_stale_copy_is_only_a_remark(self, start):
        for idiom in idioms.STALE:
            for x in start(idiom), crashed(start(idiom)):
                assert is_safe(x.check()) and len(x.check().remarks) == 1, idiom
                assert "self.f missed a change" in str(x.check()), idiom

    @pytest.mark.slow
    def test_a_bypass_is_found_at_a_crash_and_at_the_end(self, start):
        for idiom in idioms.BYPASSES:
            assert is_safe(start(idiom).check()), idiom
            for x in start(idiom), crashed(start(idiom)):
                [remark] = x.check().remarks
                assert "A crash loses" in remark and "self.f" in remark, idiom

    def test_the_others_are_errors(self, start):
        for idiom in idioms.ERRORS + idioms.REFUSED:
            try:
                explanation = start(idiom).check().explanation
            except NodeError as error:
                explanation = str(error)
            assert ("be saved" if idiom in idioms.ERRORS else "or store") in explanation, idiom


@pytest.mark.usefixtures("ray_session")
def test_no_idiom_silently_loses_a_change_when_a_process_on_ray_is_killed():
    cases, names = [*idioms.EXACT, *idioms.STALE, *idioms.BYPASSES], idioms.NAMES
    # One process runs them all, each with fields of its own.
    codes = [re.sub(r"\b([fgv])\b", rf"\g<1>{n}", it).split(" | ") for n, it in enumerate(cases)]
    expected = [(plain.f, plain.g) for plain in map(in_python, idioms.EXACT)]

    class All(Node):
        step = persistent(1)

        def on_start(self):
            for n, values in enumerate(expected if self.step > 2 else []):
                assert (getattr(self, f"f{n}"), getattr(self, f"g{n}")) == values, cases[n]

        def on_request(self, request):
            if self.step > 2:
                self.reply(request)
                return
            for code in codes:
                exec(code[self.step], names, {"s": self})
            self.step += 1
            self.refuse(request)

    for n, code in enumerate(codes):
        setattr(All, f"f{n}", persistent(eval(code[0], names)))
        setattr(All, f"g{n}", persistent(None))
    with Experiment(All, backend="ray", replicas=1, rate=50, read_share=0) as x:
        verdict = crashed(x).check()
    named = {cases[int(n)] for n in re.findall(r"self\.[fg](\d+)", str(verdict))}
    assert is_safe(verdict) and named == {*idioms.STALE, *idioms.BYPASSES}


@pytest.mark.parametrize(
    ("value", "advice"),
    [
        ("defaultdict(list)", "setdefault"),
        ("[deque()]", r"pop\(0\)"),
        ("Counter()", r"get\(key, 0\)"),
        ("M()", "frozen=True.*replace"),
        ("np.int64(1)", "tolist"),
    ],
)
def test_a_refusal_says_what_to_write(value, advice):
    with pytest.raises(NodeError, match=advice):
        persistent(eval(value, idioms.NAMES))


@pytest.mark.slow
def test_the_result_and_the_counterexample_explain_a_stale_copy():
    class Store(Node):
        replicas = 1
        tables = persistent({})

        def on_start(self):
            self.values = self.tables["main"] = self.tables.get("main", {})

        def on_request(self, request):
            self.reply(request, request.apply(self.values))

    found = (result := check(Store, seeds=30)).violations[0]
    for text in str(result.remarks), str(found), found._repr_html_():
        assert "self.tables missed a change" in text


def test_check_finds_a_bypass_without_any_crash():
    heap = protocol("[5, 1] | heapq.heapify(s.f) | s.decide(0, 1)")
    result = check(heap, seeds=2, faults=Faults(crashes=0))
    assert result and "self.f, because it bypassed" in str(result.remarks)


def test_a_saved_experiment_keeps_the_remark():
    x = experiment(idioms.STALE[0])
    assert pickle.loads(pickle.dumps(x)).check().remarks == x.check().remarks != ()


def test_a_journal_that_cannot_be_replayed_names_the_field():
    disk = record(host := started(), "heapq.heapreplace(self.log, 9); self.log.remove(9)")
    assert list(host.remarks()) == ["bypassed log"]
    with pytest.raises(NodeError, match=r"self\.log cannot be saved"):
        started(disk)


def test_nan_is_no_change():
    code = "self.term = float('nan'); self.log = self.kept = [self.term, [self.term]]"
    disk = record(host := started(), code)
    assert not host.remarks() and not started(disk).remarks()


def test_a_copy_that_was_stale_for_a_while_is_remembered():
    host = started()
    for code in "self.log = self.kept = []", "self.kept.append(1)", "self.log = []":
        run(host, code)
    assert list(host.remarks()) == ["stale log"]


PLACES = ["self.log", "self.term", "self.table['a']", "self.table['b']", "self.kept", "self.other"]
START = "; ".join(f"{place} = []" for place in PLACES)


def statement(random, number):
    """Each change is unique. A volatile field is never stored again, because it may be outdated."""
    place, field, volatile = map(random.choice, (PLACES, PLACES[:4], PLACES[4:]))
    return random.choice(
        [
            f"{place}.append({number})",
            f"{place}[:0] = [{number}]",
            f"{place} = [{number}]",
            f"{place} = {field}",
            f"{place} = list({field})",
            f"{place} = {random.choice(PLACES)} = [{number}]",
            f"{volatile} = [{number}]; {field} = {volatile}",
            f"{field}.sort()",
            f"heapq.heappushpop({field}, {number})",
        ]
    )


def fields(node):
    return node.log, node.term, node.table


@pytest.mark.slow
@pytest.mark.parametrize("programs", [300, pytest.param(30_000, marks=pytest.mark.long)])
def test_generated_programs_have_a_remark_if_and_only_if_they_differ_from_python(programs):
    outcomes = []
    for random in map(Random, range(programs)):
        host, disk, plain = started(), b"", SimpleNamespace(table={})
        program = [START, *(statement(random, number) for number in range(8))]
        for code in program:
            exec(code, {"self": plain, **idioms.NAMES})
            disk += record(host, code)
            differs = not fields(plain) == fields(host.node) == fields(started(disk).node)
            assert bool(host.remarks()) == differs, (program, code)
            if differs:
                break
        outcomes.append(differs)
    assert 0.1 < sum(outcomes) / programs < 0.9


@pytest.mark.slow
@pytest.mark.parametrize(
    "code",
    [
        "self.log.append(1)",
        "self.log.append({'acks': []})",
        "self.kept.append(entry := {}); self.log.append(entry)",
        "self.log.append(self.peers)",
        "self.log.append(self.kept[0]); self.log[-1].append(1)",
    ],
)
def test_an_append_costs_the_same_in_a_long_log(code, monkeypatch):
    def cost(appends):
        host, compared = started(), []
        monkeypatch.setattr(copies, "differ", lambda a, b: compared.append(len(a)) or a != b)
        run(host, f"self.kept = [[]]; self.log = self.first = [0] * {5 * appends}")
        with counted_calls() as calls:
            for _ in range(appends):
                run(host, code)
        return (calls.count + sum(compared)) / appends

    assert cost(400) < 1.5 * cost(50)


def test_an_original_is_watched_only_while_the_node_refers_to_it():
    host = started()
    run(host, "self.kept = [1]; self.log += [self.kept, {'acks': []}]")
    host.remarks()
    assert [each.value for each in host.journal._copies._originals.values()] == [[1]]


def test_the_fields_of_a_pickled_scenario_stay_persistent():
    class Logs(Node):
        count, log = persistent(0), persistent([[]])

        def on_request(self, request):
            self.count += 1
            self.log[0].append(self.count)

    x = Scenario(Logs)
    x.request("m1", "put")
    copy = pickle.loads(cloudpickle.dumps(x))
    for each in (x, copy):
        each.request("m1", "put")
        each.restart("m1")
        assert each.nodes["m1"].log == [[1, 2]] and each.check().remarks == ()
    assert str(copy) == str(x)


class Greets(Node):
    def on_start(self):
        self.send(self.peers, "hello", known=[self.name])

    def on_hello(self, sender, known):
        self.known = known


def test_a_scenario_with_messages_in_flight_needs_no_cloudpickle():
    copy = pickle.loads(pickle.dumps(Scenario(Greets)))
    copy.deliver("m1", "m2", "hello")
    assert copy.nodes["m2"].known == ["m1"]
