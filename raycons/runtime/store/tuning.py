"""The settings of RocksDB: small buffers, no log of its own, and writers that are never slowed
down.
"""

import resource

from rocksdict import (
    BlockBasedIndexType,
    BlockBasedOptions,
    Cache,
    DBCompressionType,
    DBRecoveryMode,
    Env,
    Options,
)

from raycons.config import MIB
from raycons.runtime.store.contract import Space

FAMILIES = {
    Space.META: "default",
    Space.LOG: "log",
    Space.CURRENT: "current",
    Space.HISTORY: "history",
}
POSITION_FAMILY = "wal"  # says how much of the write-ahead log the others hold

BLOCK_CACHE_BYTES = 16 * MIB  # shared by all families; also holds indexes and filters
# An opening after a crash replays the content of the buffers. When one is full, all are flushed.
WRITE_BUFFER_BYTES = 16 * MIB
WRITE_BUFFERS = 4  # with two, a slow flush would stop writers, and with them the event loop
OPEN_FILES = 256  # if the process cannot afford to keep all tables open
ALL_FILES = -1
GROWTH_TABLES = 1000  # how many tables a store is expected to gain while it is open
READAHEAD_BYTES = MIB // 4  # for each table that a view reads
LOG_BLOCK_BYTES = MIB // 16  # entries are read in long runs, if at all
MANIFEST_BYTES = 8 * MIB  # the list of tables grows with each flush, by default up to 1 GiB


def buffer_bytes(disk_bytes: int) -> int:
    """The size of write buffers. Each becomes a table, for which a small disk needs space.

    >>> buffer_bytes(2**40) == WRITE_BUFFER_BYTES, buffer_bytes(256 * MIB) // MIB
    (True, 4)
    """
    return min(WRITE_BUFFER_BYTES, max(MIB, disk_bytes // 64))


def compaction_bytes(buffer_bytes: int) -> int:
    """The approximate size of the tables that are merged at once.

    They are deleted after the new ones are written, for which a nearly full disk needs space.
    """
    return 4 * buffer_bytes


def open_files(tables: int) -> int:
    """How many files RocksDB may keep open in a store that now has this many tables.

    An open table stays readable after it is deleted, so that the store can still be backed up. With
    any limit, RocksDB opens only 16 tables at the start. But the tables must leave most descriptors
    to connections. A store that runs out of them fails, and gets the limit at its next opening.
    """
    limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    affordable = limit == resource.RLIM_INFINITY or tables + GROWTH_TABLES <= limit // 4
    return ALL_FILES if affordable else OPEN_FILES


def all_options(*, create: bool, buffer_bytes: int = WRITE_BUFFER_BYTES) -> dict[str, Options]:
    """The options of each family. Those of the default one also apply to the whole database."""
    cache, names = Cache(BLOCK_CACHE_BYTES), (*FAMILIES.values(), POSITION_FAMILY)
    options = {name: _common_options(create, buffer_bytes) for name in names}
    for space, name in FAMILIES.items():
        _set_table_options(options[name], space, cache)
    _set_database_options(options[FAMILIES[Space.META]])
    return options


def _set_table_options(options: Options, space: Space, cache: Cache) -> None:
    tables = BlockBasedOptions()
    tables.set_block_cache(cache)
    tables.set_cache_index_and_filter_blocks(True)
    # Split index and filter. The cache is divided into shards of 512 KiB, and never keeps anything
    # larger, such as the filter of a table with half a million small records. Without this, every
    # lookup read the filter again, a hundred times slower than from the cache.
    tables.set_index_type(BlockBasedIndexType.two_level_index_search())
    tables.set_partition_filters(True)
    tables.set_pin_top_level_index_and_filter(True)
    tables.set_pin_l0_filter_and_index_blocks_in_cache(True)
    if space in (Space.CURRENT, Space.HISTORY):
        tables.set_bloom_filter(10, False)  # most new keys are looked up before they are written
        options.set_compression_type(DBCompressionType.lz4())
        # Swept generations and compacted history leave tombstones: rewrite tables that are full of
        # them.
        options.add_compact_on_deletion_collector_factory(4096, 2048, 0.5)
    else:
        options.set_compression_type(DBCompressionType.none())
    if space is Space.LOG:
        tables.set_block_size(LOG_BLOCK_BYTES)
    options.set_block_based_table_factory(tables)


def _common_options(create: bool, buffer_bytes: int) -> Options:
    options = Options(raw_mode=True)
    options.create_if_missing(create)
    options.create_missing_column_families(create)
    options.set_write_buffer_size(buffer_bytes)
    options.set_max_write_buffer_number(WRITE_BUFFERS)
    options.set_target_file_size_base(buffer_bytes)
    options.set_max_bytes_for_level_base(compaction_bytes(buffer_bytes))
    options.set_max_compaction_bytes(compaction_bytes(buffer_bytes))
    # Much higher than the usual 20 and 36, because a slow write would block the event loop.
    options.set_level_zero_slowdown_writes_trigger(40)
    options.set_level_zero_stop_writes_trigger(80)
    return options


def _set_database_options(options: Options) -> None:
    options.set_atomic_flush(True)
    options.set_wal_recovery_mode(DBRecoveryMode.absolute_consistency())  # the log is empty
    options.set_paranoid_checks(True)
    # Let the kernel read ahead when keys are read in order. Otherwise the event loop waits for the
    # disk once for each block that is not cached.
    options.set_advise_random_on_open(False)
    options.set_max_background_jobs(2)
    options.set_bytes_per_sync(MIB // 2)  # otherwise the flush of a table delays the log's sync
    # Otherwise closing a view deletes the tables that only it still used, on the event loop.
    options.set_avoid_unnecessary_blocking_io(True)
    options.set_skip_stats_update_on_db_open(True)
    options.set_stats_dump_period_sec(0)
    options.set_stats_persist_period_sec(0)
    options.set_keep_log_file_num(2)
    options.set_max_log_file_size(MIB)
    options.set_max_manifest_file_size(MANIFEST_BYTES)
    options.set_manifest_preallocation_size(64 * 1024)
    environment = Env()
    environment.lower_thread_pool_cpu_priority()  # the event loop has priority over compaction
    options.set_env(environment)
