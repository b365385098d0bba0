"""A cluster pipeline of redis-py applies no INCR twice while some of its keys are unavailable.

The argument is a node's port.
"""

import contextlib
import sys

from redis import Redis, RedisError
from redis.cluster import RedisCluster

port = int(sys.argv[1])
plain = Redis(host="127.0.0.1", port=port)
keys = [f"count:{n}" for n in range(40)]


def counts():
    """The count under each key, or the error of one that is unavailable."""
    pipeline = plain.pipeline(transaction=False)
    pipeline.ping()
    for key in keys:
        pipeline.get(key)
    return pipeline.execute(raise_on_error=False)[1:]


before = dict(zip(keys, counts(), strict=True))
serving = [key for key in keys if not isinstance(before[key], RedisError)]
stuck = next(key for key in keys if key not in serving)

pipeline = RedisCluster(host="127.0.0.1", port=port).pipeline()
for key in [*serving, stuck]:
    pipeline.incr(key)
with contextlib.suppress(RedisError):
    pipeline.execute()

after = dict(zip(keys, counts(), strict=True))
assert {int(after[key] or 0) - int(before[key] or 0) for key in serving} == {1}, after
