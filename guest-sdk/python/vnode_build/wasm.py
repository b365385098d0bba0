"""The little of WebAssembly's binary format that the build reads and writes."""

from collections.abc import Callable, Iterable, Iterator

_PREAMBLE_BYTES = 8
_CUSTOM, _CORE_MODULE, _MEMORY, _CODE, _DATA = 0, 1, 5, 10, 11
_PAGE_BYTES = 1 << 16
_NAMES, _FUNCTION_NAMES = b"\4name", 1
# No locals, `unreachable`, `end`.
_TRAP = b"\0\0\x0b"


def custom_section(name: bytes, content: bytes) -> bytes:
    return _join([(_CUSTOM, _sized(name) + content)])


def memory_bytes(component: bytes) -> int:
    """The memory with which an instance starts, without the data, which a node does not count."""
    total = 0
    for kind, module in _tagged(component, _PREAMBLE_BYTES):
        sections = dict(_tagged(module, _PREAMBLE_BYTES)) if kind == _CORE_MODULE else {}
        # The pages follow the number of memories, which is at most one, and a byte of flags.
        if sections.get(_MEMORY, b"\0")[0]:
            total += _read_number(sections[_MEMORY], 2)[0] * _PAGE_BYTES
        total -= len(sections.get(_DATA, b""))
    return total


def stub_functions(component: bytes, choose: Callable[[list[str]], Iterable[int]]) -> bytes:
    """Replaces functions with traps. `choose` picks them from the names of a module's functions."""
    return component[:_PREAMBLE_BYTES] + _join(
        (kind, _stub_in_module(content, choose) if kind == _CORE_MODULE else content)
        for kind, content in _tagged(component, _PREAMBLE_BYTES)
    )


def _stub_in_module(module: bytes, choose: Callable[[list[str]], Iterable[int]]) -> bytes:
    sections = list(_tagged(module, _PREAMBLE_BYTES))
    code = dict(sections).get(_CODE, b"\0")
    names = _function_names(sections)
    count, at = _read_number(code, 0)
    if not 0 < count <= len(names):
        return module
    bodies = []
    for _ in range(count):
        body, at = _read_sized(code, at)
        bodies.append(body)
    # The linker names every function, and the imported ones come first.
    for index in choose(names[-count:]):
        bodies[index] = _TRAP
    code = _number(count) + b"".join(map(_sized, bodies))
    changed = ((kind, code if kind == _CODE else content) for kind, content in sections)
    return module[:_PREAMBLE_BYTES] + _join(changed)


def _function_names(sections: list[tuple[int, bytes]]) -> list[str]:
    for kind, content in sections:
        if kind == _CUSTOM and content.startswith(_NAMES):
            names = dict(_tagged(content, len(_NAMES))).get(_FUNCTION_NAMES, b"\0")
            return [name.decode() for _, name in _tagged(names, _read_number(names, 0)[1])]
    return []


def _tagged(data: bytes, at: int) -> Iterator[tuple[int, bytes]]:
    """Reads sections or names, each of which is a number followed by bytes with their size."""
    while at < len(data):
        tag, at = _read_number(data, at)
        content, at = _read_sized(data, at)
        yield tag, content


def _read_sized(data: bytes, at: int) -> tuple[bytes, int]:
    size, at = _read_number(data, at)
    return data[at : at + size], at + size


def _read_number(data: bytes, at: int) -> tuple[int, int]:
    if data[at] < 128:
        return data[at], at + 1
    high, end = _read_number(data, at + 1)
    return high << 7 | data[at] & 127, end


def _join(sections: Iterable[tuple[int, bytes]]) -> bytes:
    return b"".join(_number(kind) + _sized(content) for kind, content in sections)


def _sized(content: bytes) -> bytes:
    return _number(len(content)) + content


def _number(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + _number(number >> 7)
