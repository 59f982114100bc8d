"""Runs in which members crash and stay down."""

import contextlib
import copy
from dataclasses import replace
from random import Random

from raycons.lab.checking.nodes.cluster import Cluster, Step
from raycons.lab.checking.nodes.progress import settle
from raycons.lab.checking.nodes.specification import Specification
from raycons.lab.experiments.verdict import INCONCLUSIVE
from raycons.lab.nodes.mistakes import NodeError

DOWN_SEEDS = 13  # without `tolerates`, one seed in so many also tries a member down
PARTIAL_SEEDS = 5  # with it, but without `partial_sends`, one in so many tries those


def with_members_down(
    spec: Specification, original: Cluster, steps: list[Step], random: Random
) -> Cluster:
    """Repeat the start of a run, often only a few steps, and then kill members for good."""
    members = original.members
    most = spec.faults.max_down(len(members))
    victims = random.sample(members, random.choice([most, random.randint(1, most)]))
    if most == 1 and original.seed % DOWN_SEEDS == 0:  # a few such runs must cover all members
        victims = [members[original.seed // DOWN_SEEDS % len(members)]]
    cluster = Cluster(spec, len(members), original.seed)
    for step in steps[: round(len(steps) * random.random() ** 3)]:
        if step.action == "restart" and cluster.crashes_left <= len(victims):
            break
        cluster.execute(step)
    owed = cluster.owed() if spec.faults.partial_sends else []
    if owed and owed[-1].sender not in victims and random.random() < 0.5:
        victims[0] = owed[-1].sender  # in the middle of its broadcast
    for member in victims:
        cluster.do("kill", member)
        for to in members if owed else ():
            if count := random.choice([0, 0, 0, 1, random.randint(1, 4), len(owed)]):
                cluster.do("lose", member, (to, count))
    return cluster


def unpromised_remarks(original: Cluster, steps: list[Step], random: Random) -> dict[str, str]:
    """Try the faults that the model leaves open, with some seeds. Any failure is only a remark."""
    spec, faults = original.spec, original.spec.faults
    if original.seed % (PARTIAL_SEEDS if faults.tolerates else DOWN_SEEDS):
        return {}
    try:
        if not faults.tolerates:
            cluster = with_members_down(spec, original, steps, random)
            if outcome := _failure(cluster):
                text = (
                    f"The protocol {outcome} while {''.join(cluster.down)} of "
                    f"{len(cluster.members)} members stays down, first with seed {cluster.seed}. "
                    "Set tolerates=1 in its Faults to get a counterexample"
                )
                return {
                    outcome: text + ", or 0 if it needs all members" * (outcome == "STOPS") + "."
                }
        if faults.partial_sends is None and not faults.loss:
            return _try_partial_sends(original, steps, random)
    except (NodeError, TimeoutError) as error:  # a predicate may expect all members
        return {"untested": f"Runs with a member down could not be checked: {error}"}
    return {}


def _try_partial_sends(original: Cluster, steps: list[Step], random: Random) -> dict[str, str]:
    spec = copy.copy(original.spec)
    spec.faults = replace(spec.faults, partial_sends=True)
    cluster = with_members_down(spec, original, steps, random)
    lossless = [step for step in cluster.steps if step.action != "lose"]
    if lossless == cluster.steps or not (outcome := _failure(cluster)):
        return {}
    control = Cluster(spec, len(cluster.members), cluster.seed)
    for step in lossless:
        control.execute(step)
    if _failure(control):  # the crash alone is to blame
        return {}
    options = "partial_sends=True" + " and tolerates=1" * (not spec.faults.tolerates)
    return {
        "partial_sends": f"The protocol {outcome} if a member that stays down loses its last "
        f"messages, first with seed {cluster.seed}. Set {options} in its Faults to get a "
        "counterexample, or partial_sends=False if they always arrive."
    }


def _failure(cluster: Cluster) -> str:
    """End the faults, and say how the run fails, or "". Raises TimeoutError if that is unknown."""
    stall = settle(cluster)
    with contextlib.suppress(TimeoutError):
        cluster.check_history()
    if cluster.violation:
        return f"FAILS ({cluster.violation.invariant})"
    if stall and stall.invariant == INCONCLUSIVE:
        raise TimeoutError(stall.explanation)
    return "STOPS" if stall else ""
