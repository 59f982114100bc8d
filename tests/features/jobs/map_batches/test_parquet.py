"""The codec of the data files."""

import io
from pathlib import Path

import msgspec
import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from raycons.features.jobs.input_files.file import File
from raycons.features.jobs.map_batches.core.contract import Computed
from raycons.features.jobs.map_batches.core.format import Footer, Round
from raycons.features.jobs.map_batches.output import parquet
from raycons.features.jobs.map_batches.output.parquet import ParquetCodec
from raycons.features.jobs.maps.provenance import CodeVersion

CODE = CodeVersion("a")
FOOTER = Footer(File("/in/a", 1, ""), 0, 1, ((0, 1),), (CODE,), (), Round(CODE))
GROUP_BYTES = 4 << 20
POOL = pa.proxy_memory_pool(pa.default_memory_pool())  # has to outlive the buffers that it gives


class MeasuredFile(io.FileIO):
    longest_read = 0

    def read(self, size: int = -1) -> bytes:
        self.longest_read = max(self.longest_read, size)
        return super().read(size)


@pytest.mark.slow
def test_joining_parts_takes_little_more_memory_than_a_row_group(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(parquet, "ROW_GROUP_BYTES", GROUP_BYTES)
    monkeypatch.setattr(parquet, "READ_BYTES", GROUP_BYTES // 32)
    numbers = np.random.default_rng(0).random(3 * GROUP_BYTES // 4, "float32")
    table = pa.table({"vector": pa.FixedSizeListArray.from_arrays(numbers, 256)})
    part = table.replace_schema_metadata({parquet.KEY: msgspec.json.encode(FOOTER)})
    pq.write_table(part, tmp_path / "part", row_group_size=len(table) // 3)
    codec, usual = ParquetCodec(), pa.default_memory_pool()
    schema = codec.unify([], [table])
    pa.set_memory_pool(POOL)
    try:
        with MeasuredFile(tmp_path / "part") as part, (tmp_path / "joined").open("wb") as sink:
            codec.write(sink, [part], Computed(), schema, FOOTER)
    finally:
        pa.set_memory_pool(usual)
    assert GROUP_BYTES < POOL.max_memory() < 3 * GROUP_BYTES
    assert part.longest_read < GROUP_BYTES // 2  # these bytes are not in the pool
    assert pq.read_table(tmp_path / "joined")["vector"].equals(table["vector"])
