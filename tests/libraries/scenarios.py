"""Libraries as applications use them, configured with nothing but a Redis URL.

A scenario yields its step. A step writes under its own number, and returns a check that the writes
are still there. Each scenario imports its own library, so that a process loads only one.
"""

import asyncio
import functools
import operator
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, contextmanager

Check = Callable[[], None]
Step = Callable[[int], Check]

RESULT_SECONDS = 30


def configure_django(url: str) -> None:
    import django
    from django.conf import settings

    cache = {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": url}
    settings.configure(SECRET_KEY="test", CACHES={"default": cache})
    django.setup()


@contextmanager
def django_cache(url: str) -> Iterator[Step]:
    configure_django(url)
    from django.core.cache import cache

    def step(n: int) -> Check:
        page, hits, gone = f"page:{n}", f"hits:{n}", f"gone:{n}"
        many = {f"many:{n}:{nth}": [n, nth] for nth in range(3)}
        cache.set(page, {"number": n}, 3600)
        assert not cache.add(page, "other")
        assert cache.touch(page, None)
        assert cache.add(hits, 1, 3600)
        assert cache.incr(hits, 4) == 5
        cache.set_many(many, 3600)
        assert cache.get_or_set(gone, "soon") == "soon"
        cache.delete_many([gone, f"never:{n}"])

        def check() -> None:
            assert cache.get_many([page, hits, *many]) == {page: {"number": n}, hits: 5, **many}
            assert not cache.has_key(gone)

        return check

    yield step


@contextmanager
def django_sessions(url: str) -> Iterator[Step]:
    configure_django(url)
    from django.contrib.sessions.backends.cache import SessionStore

    def step(n: int) -> Check:
        session = SessionStore()
        session["cart"] = [n]
        session.save()
        anonymous = session.session_key
        session.cycle_key()
        session["user"] = n
        session.save()

        def check() -> None:
            assert dict(SessionStore(session.session_key).items()) == {"cart": [n], "user": n}
            assert not SessionStore().exists(anonymous)

        return check

    yield step


@contextmanager
def flask_session(url: str) -> Iterator[Step]:
    import redis
    from flask import Flask, session
    from flask_session import Session

    app = Flask(__name__)
    app.config.update(TESTING=True, SESSION_TYPE="redis", SESSION_REDIS=redis.from_url(url))
    Session(app)

    @app.post("/login/<user>")
    def login(user: str) -> str:
        session["user"] = user
        return user

    @app.post("/logout")
    def logout() -> str:
        session.clear()
        return ""

    @app.get("/me")
    def me() -> str:
        return session.get("user", "nobody")

    def step(n: int) -> Check:
        stays, leaves = app.test_client(), app.test_client()
        stays.post(f"/login/user{n}")
        leaves.post("/login/guest")
        cookie = leaves.get_cookie("session").value
        leaves.post("/logout")

        def check() -> None:
            assert stays.get("/me").text == f"user{n}"
            leaves.set_cookie("session", cookie)
            assert leaves.get("/me").text == "nobody"

        return check

    yield step


@contextmanager
def pipeline(url: str) -> Iterator[Step]:
    import redis

    client = redis.from_url(url, decode_responses=True)

    def step(n: int) -> Check:
        order, items = f"order:{n}", f"items:{n}"
        pipe = client.pipeline()
        pipe.hset(order, mapping={"state": "paid"}).expire(order, 3600)
        pipe.rpush(items, "tea", "milk").zadd("orders", {order: n})
        assert pipe.execute() == [1, True, 2, 1]

        def check() -> None:
            pipe = client.pipeline().hgetall(order).lrange(items, 0, -1).zscore("orders", order)
            assert pipe.execute() == [{"state": "paid"}, ["tea", "milk"], n]
            assert client.ttl(order) > 0

        return check

    yield step


@contextmanager
def watch(url: str) -> Iterator[Step]:
    import redis

    client = redis.from_url(url, decode_responses=True)

    def append(key: str, word: str) -> None:
        def attempt(pipe: redis.client.Pipeline) -> None:
            words = {*(pipe.get(key) or "").split(), word}
            pipe.multi()
            pipe.set(key, " ".join(sorted(words)))

        client.transaction(attempt, key)

    def step(n: int) -> Check:
        key, words = f"watched:{n}", ["a", "b", "c", "d"]
        with ThreadPoolExecutor(len(words)) as writers:
            list(writers.map(lambda word: append(key, word), words))

        def check() -> None:
            assert client.get(key).split() == words

        return check

    yield step


@contextmanager
def huey(url: str) -> Iterator[Step]:
    from huey import RedisHuey

    def double(n: int) -> int:
        return 2 * n

    # The tasks of `parked` wait in their queue until the failover is over.
    live, parked = RedisHuey("live", url=url), RedisHuey("parked", url=url)
    now, later = live.task()(double), parked.task()(double)

    def step(n: int) -> Check:
        waiting, done = later(n), now(n)
        assert done.get(blocking=True, timeout=RESULT_SECONDS, preserve=True) == 2 * n

        def check() -> None:
            assert live.result(done.id) == 2 * n
            while parked.pending_count():
                parked.execute(parked.dequeue())
            assert waiting.get() == 2 * n

        return check

    consumer = live.create_consumer(workers=2, periodic=False)
    consumer.start()
    try:
        yield step
    finally:
        consumer.stop()


@contextmanager
def celery(url: str) -> Iterator[Step]:
    from celery import Celery, group
    from celery.contrib.testing.worker import start_worker

    app = Celery(broker="memory://", backend=url)
    app.conf.update(
        broker_transport_options={"polling_interval": 0.01}, worker_prefetch_multiplier=0
    )

    @app.task(name="total")
    def total(numbers: list[int]) -> int:
        return sum(numbers)

    def step(n: int) -> Check:
        one = total.delay([n, 1])
        assert one.get(timeout=RESULT_SECONDS) == n + 1
        both = group(total.s([n]), total.s([n, 2])).delay()
        assert both.get(timeout=RESULT_SECONDS) == [n, n + 2]

        def check() -> None:
            for result, value in zip([one, *both.results], [n + 1, n, n + 2], strict=True):
                stored = app.backend.get_task_meta(result.id, cache=False)
                assert (stored["status"], stored["result"]) == ("SUCCESS", value)

        return check

    with start_worker(app, perform_ping_check=False, shutdown_timeout=RESULT_SECONDS):
        yield step


@contextmanager
def rq(url: str) -> Iterator[Step]:
    import redis
    from rq import Queue

    client = redis.from_url(url)
    live, parked = Queue("live", connection=client), Queue("parked", connection=client)
    worker = [sys.executable, "-m", "rq.cli", "worker", "--quiet", "--url", url]
    burst = [*worker, "--burst", "parked", "live"]
    live_jobs = []

    @functools.cache
    def drain() -> None:
        subprocess.run(burst, check=True)
        # The worker finishes its current job first.
        process.terminate()
        process.wait()
        # RQ abandons the job that its worker holds when the failover interrupts a command.
        abandoned = [job for job in live_jobs if job.get_status() != "finished"]
        log.seek(0)
        printed = log.read()
        has_failed = "Traceback" in printed or "terminated unexpectedly" in printed
        assert len(abandoned) <= int(has_failed), (abandoned, printed)
        for job in abandoned:
            live.enqueue_job(job)
            subprocess.run(burst, check=True)

    def step(n: int) -> Check:
        jobs = [queue.enqueue(operator.mul, n, 2) for queue in (live, parked)]
        live_jobs.append(jobs[0])

        def check() -> None:
            drain()
            for job in jobs:
                assert job.latest_result(timeout=RESULT_SECONDS).return_value == 2 * n

        return check

    with (
        tempfile.TemporaryFile("w+") as log,
        subprocess.Popen([*worker, "live"], stdout=log, stderr=log) as process,
    ):
        try:
            yield step
        finally:
            process.terminate()


@contextmanager
def django_channels(url: str) -> Iterator[Step]:
    from channels_redis.core import RedisChannelLayer

    # By default a message expires after a minute, which a slow failover can outlast.
    layer = RedisChannelLayer(hosts=[url], expiry=3600)

    async def exchange(n: int) -> None:
        # The message for `parked` waits until the failover is over.
        for channel in (f"live{n}", f"parked{n}"):
            await layer.group_add(f"room{n}", channel)
        await layer.group_send(f"room{n}", {"type": "chat", "number": n})
        await receive(f"live{n}", n)

    async def receive(channel: str, n: int) -> None:
        message = await asyncio.wait_for(layer.receive(channel), RESULT_SECONDS)
        assert message == {"type": "chat", "number": n}

    with asyncio.Runner() as runner:

        def step(n: int) -> Check:
            runner.run(exchange(n))
            return lambda: runner.run(receive(f"parked{n}", n))

        yield step


@contextmanager
def rate_limiter(url: str) -> Iterator[Step]:
    from limits import parse, storage, strategies

    backend, limit = storage.storage_from_string(url), parse("3/day")
    limiters = [kind(backend) for kind in strategies.STRATEGIES.values()]

    def step(n: int) -> Check:
        users = [(limiter, f"user{n}.{nth}") for nth, limiter in enumerate(limiters)]
        for limiter, user in users:
            assert [limiter.hit(limit, user) for _ in range(4)] == [True, True, True, False]

        def check() -> None:
            assert not any(limiter.hit(limit, user) for limiter, user in users)

        return check

    yield step


ALL: dict[str, Callable[[str], AbstractContextManager[Step]]] = {
    "django-cache": django_cache,
    "django-sessions": django_sessions,
    "flask-session": flask_session,
    "pipeline": pipeline,
    "watch": watch,
    "huey": huey,
    "celery": celery,
    "rq": rq,
    "django-channels": django_channels,
    "rate-limiter": rate_limiter,
}
