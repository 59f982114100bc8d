"""Campaigns with a user's class. `test_planted_bugs` shows what they find."""

import pytest

from raycons.selftest.simulation.campaign import simulate
from raycons.selftest.simulation.objects.model import install_of
from raycons.selftest.simulation.objects.run import draw_object_scenario


def test_seeds_have_both_protocols_and_separate_roles() -> None:
    drawn = {(one.protocol, bool(one.roles)) for one in map(draw_object_scenario, range(20))}
    assert drawn == {("raft", False), ("multipaxos", False), ("multipaxos", True)}


def test_the_installed_code_has_no_path_of_this_host() -> None:
    assert b".py" not in install_of(0).code
    assert install_of(0).info.file == ""


@pytest.mark.long
@pytest.mark.timeout(900)
def test_a_campaign_reaches_every_rare_event_and_violates_nothing() -> None:
    campaign = simulate("state-machine", seeds=60, seconds=10.0)
    assert [(each.message, each.replay) for each in campaign.violations] == []
    assert campaign.never_reached == []
