"""Runs a first example of each of many popular packages. The tests compare them with CPython."""

import texts

from vnode.app import App

service = App("packages", version="0.1.0")

EXAMPLES = {
    name.removeprefix("use_"): function
    for module in [texts]
    for name, function in vars(module).items()
    if name.startswith("use_")
}


@service.post("/{name}", anonymous=True)
async def use(name: str) -> str:
    return str(EXAMPLES[name]())
