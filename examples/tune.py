"""Lets Optuna choose five rounds of four trials, without a database.

    pip install optuna
    python examples/tune.py

`once` stores each round's proposals, and `map` stores their losses. After a kill, the program runs
only the missing trials. To start a new search, replace "tune" with another name.
"""

import math

import optuna

import raycons

SPACE = {"rate": optuna.distributions.FloatDistribution(0.001, 1.0, log=True)}


def objective(params: dict) -> float:
    """Train here, and return the loss."""
    return math.log(params["rate"] / 0.1) ** 2


def propose(finished: list[optuna.trial.FrozenTrial]) -> list[dict]:
    """The next round. It waits for its slowest trial, so make it large enough for all workers."""
    study = optuna.create_study(direction="minimize")
    study.add_trials(finished)
    return [study.ask(SPACE).params for _ in range(4)]


finished = []
with raycons.start("prod") as cluster:
    for number in range(5):
        proposals = cluster.once(f"tune/{number}", propose, finished)
        losses = cluster.map(f"tune/{number}", objective, proposals, errors="return")
        for params, loss in losses.items():
            if isinstance(loss, Exception) or math.isnan(loss):
                print("failed:", params, loss)
            else:
                finished.append(optuna.create_trial(params=params, distributions=SPACE, value=loss))

best = min(finished, key=lambda trial: trial.value)
print(f"best of {len(finished)} trials:", best.params)
