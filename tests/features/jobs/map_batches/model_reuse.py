"""The model with inputs that have contents, which are touched, edited, copied and renamed.

An input is a string with one letter per row. Each result is a *sample*: its letter, and a number
that no other call has returned.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import count
from random import Random
from typing import Any, NamedTuple

from raycons.features.jobs.input_files.file import File
from raycons.features.jobs.input_files.tables.reading import read_span
from raycons.features.jobs.input_files.tables.shards import BadRow, RowCount, Rows, Shard
from raycons.features.jobs.map_batches.core.call_records import EncodedRows
from raycons.features.jobs.map_batches.core.contract import Input
from raycons.features.jobs.map_batches.core.cutting import Cutter
from raycons.features.jobs.map_batches.core.format import PART_SUFFIX, SUCCESS
from raycons.features.jobs.map_batches.core.output import Output
from raycons.features.jobs.map_batches.core.ranges import size
from raycons.features.jobs.map_batches.core.runs import Request
from tests.features.jobs.map_batches.model import Model, content_of
from tests.features.jobs.map_batches.model_world import Function, JsonCodec, Result


class LetterCodec(JsonCodec):
    def encode_rows(self, rows: Any) -> EncodedRows:
        return super().encode_rows([letter for letter, _ in rows])


@dataclass
class ContentModel(Model):
    compares: bool = True
    schema: bytes = b""
    now: float = 0.0
    parallel: int = 0  # 0: the plan cuts the inputs

    def __post_init__(self) -> None:
        super().__post_init__()
        self.texts: dict[File, str] = {}
        self.protected: set[Result] = set()  # what readers have seen, and nobody asked to delete
        self._samples = count(100)

    def write(self, path: str, text: str) -> None:
        self.texts[file := File(path, len(text), str(len(self.texts)))] = text
        self.edit_input(path, file)

    def rename(self, path: str, target: str) -> None:
        self.write(target, self.texts[self.disk.pop(path)])

    def read_even_part(self, shard: Shard, start: int, _: int) -> Iterator[Rows | BadRow]:
        for position, ((_, number),) in super().input(shard).read(start):  # type: ignore[misc]
            yield Rows(position, [(self.texts[shard.file][number], next(self._samples))])

    def input(self, shard: Shard) -> Input:
        return _Letters(self, shard)

    def output(self, codec: JsonCodec) -> Output:
        return Output(self.store, LetterCodec(), clock=lambda: self.now)

    def request(self) -> Request:
        read = (lambda shard, _: self.input(shard).read(0)) if self.compares else None
        cutter = Cutter(lambda file, *_: RowCount((file.size,)), self.batch_size, 1, self.parallel)
        request = super().request()._replace(read=read, schema=self.schema)
        return request._replace(cutter=cutter) if self.parallel else request

    def samples(self) -> dict[str, list[Result]]:
        """The visible results of each input."""
        found: defaultdict[str, list[Result]] = defaultdict(list)
        for each in self.visible().values():
            found[each.footer.input.path] += each.results
        return {path: sorted(results) for path, results in found.items()}

    def stored(self) -> set[Result]:
        """The results in data files, in parts and in `_replaced`."""
        files = self.store.files
        names = [n for n in files if n.endswith((".parquet", PART_SUFFIX, ".input", ".code"))]
        return {row for name in names for row in content_of(files[name][0]).results}

    def check(self) -> None:
        for each in self.visible().values():
            assert len(each.results) == size(each.footer.done), "a call was split"
        sources = {each.footer.source for each in self.visible().values()}
        cuts = {(each.file, each.span and each.span.cut) for each in sources}
        samples = self.samples()
        assert len(cuts) == len(samples), "a reader sees two versions or two cuts of an input"
        for file, _ in cuts:
            results = samples[file.path]
            letters, expected = Counter(row[0] for row in results), Counter(self.texts[file])
            assert letters <= expected, "a row has two results, or that of another"
            assert len({*results}) == len(results), "a call was reused twice"
            self.protected.update(results)
        if self.if_vanished != "delete":
            assert self.protected <= self.stored(), "a result was destroyed"

    def check_end(self) -> None:
        samples = self.samples()
        assert SUCCESS in self.store.files
        assert self.if_vanished == "keep" or samples.keys() == self.disk.keys()
        for path, file in self.disk.items():
            assert [row[0] for row in samples[path]] == sorted(self.texts[file])
            if self.if_changed == "redo":
                assert {row.code for row in samples[path]} == {self.function.code}

    def paid(self) -> str:
        """Run the job to its end; returns the letters that were computed since the last time."""
        self.settle()
        letters = "".join(sorted(letter for letter, _ in self.called))
        self.called.clear()
        return letters


class _Letters(NamedTuple):
    model: ContentModel
    shard: Shard

    def read(self, start: int) -> Iterator[Rows | BadRow]:
        return read_span(self.shard, start, self.model.read_even_part)

    def locate(self, positions: Sequence[int]) -> Sequence[int]:
        return positions


def run_story(seed: int) -> None:
    """Edits, mistakes and faults at random, and then a calm end; raises AssertionError."""
    random = Random(seed)
    model = ContentModel({}, if_vanished=random.choice(["keep", "keep", "delete"]))
    letters = random.choice(["ab", "abcdefghijklmnopqrstuvwxyz"])
    model.write("/a", "".join(random.choices(letters, k=14)))
    for _ in range(8):
        model.start_program()
        for _ in range(random.choice([10, 25, 50, 100, 300])):
            model.schedule()
            if model.processes:
                _step_or_fail(model, random)
        for program in model.awake("program"):
            model.kill(program, None)
        _change(model, random, letters)
    model.paid()
    model.compares, before = True, model.samples()
    for path in [*model.disk]:
        model.rename(path, path)
    assert model.paid() == "", "a touch costs calls"
    assert all(model.samples()[it] == before[it] for it in model.disk), "a touch changes results"


def _step_or_fail(model: ContentModel, random: Random) -> None:
    process = random.choice(model.processes)
    if random.random() < 0.03 and process.can_sleep:
        model.give_up(process, None)
    elif not process.is_asleep or random.random() < 0.2:
        model.advance(process)
        # No store deletes on condition; see `Process.can_sleep`.
        while process.kind == "last step" and process in model.processes and not process.can_sleep:
            model.advance(process)


def _change(model: ContentModel, random: Random, letters: str) -> None:
    path, other = random.choice(sorted(model.disk)), random.choice(["/a", "/b", "/c"])
    text = model.texts[model.disk[path]]
    at, new = random.randint(0, len(text)), "".join(random.choices(letters, k=random.randint(1, 4)))
    match random.randrange(7):
        case 0 | 1:
            model.write(path, text[:at] + new + text[at + random.randrange(4) :])
        case 2:
            model.write(other, text)
        case 3:
            model.rename(path, other)
        case 4:
            earlier = random.choice([*model.texts])
            model.edit_input(earlier.path, earlier)
        case 5:
            model.function = Function(random.choice(["first", "second"]))
            model.if_changed = random.choice(["keep", "redo"])
        case _:
            model.lose(everything=random.random() < 0.5)
    model.compares, model.batch_size = random.random() < 0.8, random.randint(1, 4)
    model.parallel = random.randrange(3)
