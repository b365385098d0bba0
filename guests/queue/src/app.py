"""A job queue with delays and retries.

| Row | Value |
|---|---|
| `{queue}last` | the last id |
| `{queue}job:ID` | the payload, until the job is acknowledged |
| `{queue}attempts:ID` | how often the job was handed out |
| `{queue}ready:ID` | nothing; the job can be handed out |
| `{queue}failed:ID` | nothing; the job is out of attempts |

A job that is neither ready nor failed has a timer, named by its id, that runs `RELEASE`.
"""

from vnode import Error, Key, Reply, Service, config, effects, now_ms, store
from vnode.effects import Call

service = Service("queue", version="0.1.0")


@service.write
def push(queue: Key, payload: bytes, delay_ms: int = 0) -> int:
    """Add a job, and return its id"""
    job = store.get_int(queue.row("last")) + 1
    store.put(queue.row("last"), job)
    store.put(row(queue, "job", job), payload)
    if not_negative(delay_ms):
        release_after(delay_ms, queue, job)
    else:
        store.put(row(queue, "ready", job), b"")
    return job


@service.write(waits=True)
def pop(queue: Key, wait_ms: int = 0, visibility_ms: int = 30_000) -> Reply:
    """Take the oldest ready job, which comes back unless it is acknowledged in time"""
    not_negative(visibility_ms)
    for job in first(queue, "ready", 1):
        attempt = store.get_int(row(queue, "attempts", job)) + 1
        store.put(row(queue, "attempts", job), attempt)
        store.delete(row(queue, "ready", job))
        release_after(visibility_ms, queue, job)
        return [job, store.get(row(queue, "job", job)), attempt]
    if not_negative(wait_ms):
        effects.wait(wait_ms)
    return None


@service.write
def ack(queue: Key, job: int) -> int:
    """Remove a job, and return whether it existed"""
    effects.cancel_timer(job)
    for kind in ("attempts", "ready", "failed"):
        store.delete(row(queue, kind, job))
    return int(store.delete(row(queue, "job", job)))


@service.write
def release(queue: Key, job: int) -> int:
    """Make a delayed or taken job ready now, or failed if it is out of attempts"""
    states = (store.get(row(queue, kind, job)) for kind in ("ready", "failed"))
    if store.get(row(queue, "job", job)) is None or any(one is not None for one in states):
        return 0
    effects.cancel_timer(job)
    spent = store.get_int(row(queue, "attempts", job)) >= config.get_int("attempts", 3)
    store.put(row(queue, "failed" if spent else "ready", job), b"")
    return 1


@service.read
def failed(queue: Key, count: int = 100) -> Reply:
    """List the oldest jobs that are out of attempts"""
    jobs = first(queue, "failed", not_negative(count))
    return [[job, store.get(row(queue, "job", job))] for job in jobs]


def row(queue: Key, kind: str, job: int) -> bytes:
    # The padding makes the order of the keys that of the ids.
    return queue.row(f"{kind}:{job:019}")


def first(queue: Key, kind: str, count: int) -> list[int]:
    keys = store.Range(queue.row(f"{kind}:"), limit=count).keys()
    return [int(key.rpartition(b":")[2]) for key in keys]


def release_after(ms: int, queue: Key, job: int) -> None:
    effects.set_timer(job, Call(release, queue, job), due_ms=now_ms() + ms)


def not_negative(number: int) -> int:
    if number < 0:
        raise Error("times and counts must not be negative")
    return number
