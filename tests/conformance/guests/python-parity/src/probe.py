"""Runs the scripts of tests/conformance/corpus.txt, which describes their syntax."""

from dataclasses import dataclass
from datetime import timedelta

from vnode import Error, effects, now_ms, outbound, store, workflow
from vnode.app import App, Entity, atomic, call, consistent, gather, read, write
from vnode.effects import Call
from vnode.table import Table


def expand(statement: str) -> list[list[str]]:
    """The words of each repetition of a statement."""
    count, _, rest = statement.partition("* ")
    if count.isdigit():
        return [words for at in range(int(count)) for words in expand(rest.replace("#", str(at)))]
    head, *last = statement.split(" : ", 1)
    words = (word.partition("~") for word in head.split(" "))
    return [[start.ljust(int(size or 0), "x") for start, _, size in words] + last]


@dataclass
class Pet:
    id: str
    name: str


PETS = Table("pets", Pet, key=lambda pet: pet.id)
BY_NAME = PETS.index("name", lambda pet: pet.name, unique=True)


def perform(words: list[str]) -> str:
    match words:
        case ["say", word]:
            return word
        case ["fail", code]:
            raise Error("as the script says", code=code)
        case ["get", key]:
            return (store.get(key) or b"nil").decode()
        case ["count", prefix]:
            return str(len(store.Range(prefix).keys()))
        case ["ids", key]:
            return "".join(pet.id for pet in PETS.of(key.encode()).by(BY_NAME).page().rows)
        case ["insert", key, id, name]:
            PETS.of(key.encode()).insert(Pet(id, name))
        case ["put", key, value]:
            store.put(key, value)
        case ["append", key, value]:
            store.put(key, (store.get(key) or b"") + value.encode())
        case ["delete", key]:
            store.delete(key)
        case ["timer", name, ms, *run]:
            effects.set_timer(name, Call(*run), due_ms=now_ms() + int(ms))
        case ["every", name, ms, *run]:
            effects.set_timer(name, Call(*run), due_ms=now_ms() + int(ms), every_ms=int(ms))
        case ["cancel", name]:
            effects.cancel_timer(name)
        case ["send", *run]:
            effects.send(Call(*run))
        case ["send-to", service, *run]:
            effects.send(Call(*run), service=service)
        case ["http", method, url, header, body]:
            effects.call_http(method, url, headers={header: "1"}, body=body)
        case ["request", name, url, *run]:
            outbound.start(name, "GET", url, on_end=Call(*run))
        case ["publish", channel, message]:
            effects.publish(channel, message)
        case ["wait"]:
            effects.wait(1)
        case _:
            raise Error("unknown statement", code="SCRIPT")
    return "ok"


async def perform_async(words: list[str]) -> str:
    reply: object = None
    match words:
        case ["call", *run]:
            reply = await call(*run)
        case ["step" | "shielded" as kind, name, *run]:
            reply = await workflow.step(name, call(*run), shielded=kind == "shielded")
        case ["atomic" | "atomic-step" as kind, commands]:
            whole = atomic(*(call(*run) for one in commands.split(", ") for run in expand(one)))
            replies = await (whole if kind == "atomic" else workflow.step("s", whole))
            reply = b"".join(one if isinstance(one, bytes) else b"ok" for one in replies)
        case ["consistent", script]:
            async with consistent():
                return await run_async(script.replace(" & ", "; "))
        case ["event", name]:
            return await workflow.event(name, str)
        case ["sleep", name, ms]:
            await workflow.sleep(name, timedelta(milliseconds=int(ms)))
        case ["http-step", method, url]:
            await workflow.http("http", method, url)
        case ["continue", id, script]:
            await workflow.continue_as_new(call("FLOW", id, script))
        case ["try", *rest]:
            try:
                return await perform_async(rest)
            except Error as error:
                return error.code
        case ["join", statement]:
            return str(len(await gather(*map(perform_async, expand(statement)))))
        case _:
            return perform(words)
    return reply.decode() if isinstance(reply, bytes) else "ok"


def run(script: str) -> str:
    return [perform(words) for one in script.split("; ") for words in expand(one)][-1]


async def run_async(script: str) -> str:
    return [await perform_async(words) for one in script.split("; ") for words in expand(one)][-1]


class Probe(Entity[str]):
    @write
    def change(self, script: str) -> str:
        """Run a script in a write command"""
        return run(script)

    @read
    def look(self, script: str) -> str:
        """Run a script in a read command"""
        return run(script)

    @write("internal")
    def hidden(self, script: str) -> str:
        """Run a script in an internal command"""
        return run(script)

    @write(sensitive=True)
    def confide(self, _first: str, _second: str) -> str:
        """Take a secret, or the end of a request"""
        return "ok"


def add_to(service: App) -> None:
    service.entity("p:")(Probe)

    @service.procedure
    async def proceed(script: str) -> str:
        """Run a script in a procedure"""
        return await run_async(script)

    @service.procedure
    async def outcome(id: str) -> str:
        """The state of a workflow, with its result or error code"""
        status = await workflow.status(id, str)
        detail = (status.error if status.state == "failed" else status.result) or ""
        return " ".join([status.state, *detail.split()[:1]])

    @service.workflow
    async def flow(id: str, script: str) -> str:
        """Run a script in a workflow"""
        return await run_async(script)

    @service.workflow(retention=timedelta(milliseconds=10))
    async def brief(id: str) -> str:
        """Finish, and be removed soon afterwards"""
        return "ok"
