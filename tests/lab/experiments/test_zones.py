"""The check for unique values agrees with the general one, and decides large histories."""

from collections import Counter
from random import Random

import pytest

from raycons.lab import Experiment
from raycons.lab.experiments.verdict import find_conflict
from raycons.verify import Operation, check


@pytest.mark.slow
def test_it_agrees_with_the_search() -> None:
    random, answers = Random(0), Counter[str]()
    for _ in range(600):
        history = []
        for client in range(random.randint(3, 7)):
            call = random.randrange(6) + client
            end = call + random.randrange(6)
            if client < 3:
                known = random.choice([end, end, None])
                history.append(Operation(client, "put", "x", call, known, str(client)))
            else:
                out = random.choice([None, "3", *"012" * 5])
                history.append(Operation(client, "get", "x", call, end, out=out))
        answer, conflict = check(history).answer, find_conflict(history)
        assert bool(conflict) == (answer == "not linearizable")
        assert check(conflict).answer == answer
        answers[answer] += 1
    assert min(answers.values()) > 100


@pytest.mark.slow
def test_many_clients_on_one_key_are_decided() -> None:
    x = Experiment(rtt_ms=50, clients=48, keys=1)
    x.kill(x.leader)
    x.run(0.4)
    assert x.check(timeout=5)
