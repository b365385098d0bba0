"""Runs one scenario through a failover: run.py SCENARIO redis://HOST:PORT

It repeats the scenario's step, and prints `ready` after the first few. The caller then kills a node
and closes standard input. After a few more steps, every step that had succeeded is checked again.
The scenarios for Node.js follow the same protocol.
"""

import itertools
import re
import sys
import threading
import time

import scenarios

STEPS = 10
PAUSE_SECONDS = 0.02
FAILOVER = re.compile(r"\b(TIMEOUT|TRYAGAIN|CLUSTERDOWN)\b")


def is_from_failover(error: BaseException | None) -> bool:
    """Libraries wrap errors, and redis-py turns some first words into classes."""
    if error is None:
        return False
    kinds = {"TimeoutError", "ResultTimeout", "TryAgainError", "ClusterDownError"}
    return (
        type(error).__name__ in kinds
        or FAILOVER.search(str(error)) is not None
        or is_from_failover(error.__context__)
    )


def run(step: scenarios.Step) -> None:
    numbers = itertools.count()
    checks = [step(next(numbers)) for _ in range(STEPS)]
    print("ready", flush=True)

    killing = threading.Thread(target=sys.stdin.read, daemon=True)
    killing.start()
    interrupted = succeeded_since_kill = 0
    while succeeded_since_kill < STEPS:
        is_killed = not killing.is_alive()
        try:
            checks.append(step(next(numbers)))
            succeeded_since_kill += is_killed
        except Exception as error:
            interrupted += 1
            if not is_from_failover(error) or interrupted > STEPS:
                raise
        time.sleep(PAUSE_SECONDS)

    for check in checks:
        check()
    print(f"{len(checks)} steps kept, {interrupted} interrupted")


if __name__ == "__main__":
    with scenarios.ALL[sys.argv[1]](sys.argv[2]) as scenario:
        run(scenario)
