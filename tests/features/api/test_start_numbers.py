"""Counts and seconds may be numbers of any type; what is stored or sent has plain ones."""

from decimal import Decimal
from fractions import Fraction
from typing import Any

import msgspec
import numpy as np
import pytest

import raycons
from raycons.arguments import check_int
from raycons.errors import BadArgument
from raycons.features.api.arguments import (
    check_start,
    parse_etcd_argument,
    restore_overrides,
    settings_of_start,
)
from raycons.runtime.cluster.settings import COMPARED, ClusterSettings
from raycons.runtime.single_paxos.arguments import settings_of_synod

UNSET = dict.fromkeys(name.removesuffix("_s") for name in COMPARED)


def stored(whole: Any, real: Any) -> bytes:
    """Everything that is made of arguments of these types. msgspec encodes only plain numbers."""

    def of_start(**arguments: Any) -> ClusterSettings:
        return settings_of_start(**UNSET | arguments)[0]

    one, two, three = map(whole, (1, 2, 3))
    synod = settings_of_synod(
        acceptors=three,
        proposers=two,
        learners=one,
        quorums=None,
        path=None,
        loss=real(0.5),
        delay=(real(0.25), real(0.5)),
    )
    systems = (
        raycons.Flexible([one, two, three], prepare=three, accept=one),
        raycons.Grid([[one, two, three]]),
        raycons.Weighted({one: two, two: one, three: one}),
    )
    made = (
        of_start(
            replicas=three,
            port_range=[whole(7000), whole(7100)],
            repair_grace=real(0.5),
            raft=raycons.RaftSettings(election_timeout_s=real(0.5), idle_pace=two),
            member=raycons.MemberSettings(max_value_bytes=whole(10**6)),
        ),
        of_start(protocol="multipaxos", roles=raycons.Roles(proposers=three)),
        [of_start(protocol="multipaxos", quorums=system) for system in systems],
        check_start(real(0.5), raycons.ClientSettings(timeout_s=real(0.5), free_redirects=two)),
        check_int("machines", two, 1),
        restore_overrides(None, three, None, None),
        parse_etcd_argument(whole(2379), ClusterSettings()),
        msgspec.structs.replace(synod, quorums=None),
    )
    return msgspec.json.encode(made)


@pytest.mark.parametrize(
    ("whole", "real"), [(np.int64, np.float32), (float, np.float64), (Decimal, Fraction)]
)
def test_the_type_of_a_number_changes_nothing(whole: Any, real: Any) -> None:
    assert stored(whole, real) == stored(int, float)


@pytest.mark.parametrize("wrong", [2.5, True, "2"])
def test_a_quorum_has_whole_numbers(wrong: Any) -> None:
    with pytest.raises(BadArgument, match="expected a whole number"):
        raycons.Flexible([1, 2, 3], prepare=3, accept=wrong)
    with pytest.raises(BadArgument, match="expected a whole number"):
        raycons.Weighted({1: wrong})


@pytest.mark.parametrize(
    "even", [{"replicas": 2}, {"protocol": "multipaxos", "roles": raycons.Roles(acceptors=4)}]
)
def test_a_warning_names_the_line_that_called_start(even: dict[str, Any]) -> None:
    with pytest.warns(UserWarning, match="an even number") as warned:  # noqa: SIM117
        with pytest.raises(raycons.BadArgument):  # before Ray starts
            raycons.start("prod", machines=0, **even)
    assert [each.filename for each in warned] == [__file__]
