"""What the gateway reads and writes by hand is what protobuf reads and writes."""

import pytest
from aetcd.rpc import rpc_pb2 as pb
from hypothesis import given
from hypothesis import strategies as st

from raycons.features.etcd.fast_path import (
    encode_range_response,
    parse_simple_key,
    parse_simple_put,
)
from raycons.runtime.state_machines.kv.etcd.messages import EtcdKeyValue

sizes = st.sampled_from([0, 1, 2, 126, 127, 128, 129, 16383, 16384])
texts = st.builds(lambda size, byte: byte * size, sizes, st.sampled_from([b"\n", b"\x12", b"\x80"]))
numbers = st.builds(lambda bits, less: 2**bits - less, st.integers(1, 62), st.integers(0, 1))


@given(texts, texts, st.sampled_from([{}, {}, {"lease": 1}, {"prev_kv": True}]))
def test_only_a_put_without_options_is_plain(key: bytes, value: bytes, options: dict) -> None:
    put = parse_simple_put(pb.PutRequest(key=key, value=value, **options).SerializeToString())
    is_plain = 0 < len(key) < 128 and 0 < len(value) < 16384 and not options
    assert (put and (put.key, put.value)) == ((key, value) if is_plain else None)


@given(texts, st.sampled_from([{}, {}, {"range_end": b"z"}, {"keys_only": True}]))
def test_only_a_read_without_options_is_plain(key: bytes, options: dict) -> None:
    found = parse_simple_key(pb.RangeRequest(key=key, **options).SerializeToString())
    assert found == (key if 0 < len(key) < 128 and not options else None)


@given(st.lists(st.sampled_from([0, 1, 2, 3, 0x0A, 0x12, 0x80, 0x81]), max_size=10))
def test_bytes_that_pass_for_plain_mean_the_same_to_protobuf(drawn: list[int]) -> None:
    data = b"\n\x01a\x12" + bytes(drawn)
    if (put := parse_simple_put(data)) is not None:
        assert pb.PutRequest.FromString(data) == pb.PutRequest(key=put.key, value=put.value)


@pytest.mark.slow
@given(texts.filter(len), texts, numbers, numbers, numbers, st.integers(-(2**63), 2**63 - 1))
def test_a_pair_is_encoded_as_by_protobuf(
    key: bytes, value: bytes, create: int, mod: int, version: int, lease: int
) -> None:
    fields = {"create_revision": create, "mod_revision": mod, "version": version, "lease": lease}
    expected = pb.RangeResponse(kvs=[{"key": key, "value": value, **fields}], count=1)
    assert encode_range_response(EtcdKeyValue(key, value, **fields)) == expected.SerializeToString()
