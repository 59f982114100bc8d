"""The first seed of the long campaigns: `make test-full` draws another one each time."""

import os

from raycons.selftest.simulation.campaign import CampaignResult


def first_seed(default: int) -> int:
    """The seed that FIRST_SEED names in the environment, or else `default`."""
    return int(os.environ.get("FIRST_SEED", default))


def replay(campaign: CampaignResult) -> str:
    """The command that runs a whole campaign again, for one that did not meet all it should."""
    return (
        f"replay: raycons simulate --protocol {campaign.protocol} --seeds {campaign.seeds} "
        f"--first-seed {campaign.first_seed} --seconds {campaign.virtual_seconds:g} "
        f"--require-coverage"
    )
