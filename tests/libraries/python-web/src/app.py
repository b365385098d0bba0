"""Mounts the same small site in four frameworks. The tests also serve each one natively."""

import bottle_site
import django_site
import flask_site
import starlette_site

from vnode import Key, asgi, store, wsgi
from vnode.app import App, call

service = App("web", version="0.1.0")


@service.write
def count(key: Key) -> int:
    store.put(key, total := store.get_int(key) + 1)
    return total


async def counted(request: starlette_site.Request) -> starlette_site.Response:
    """Counts once in the handler, and once more after the response."""

    async def again() -> None:
        await call(count, "visits")

    background = starlette_site.BackgroundTask(again)
    return starlette_site.JSONResponse(await call(count, "visits"), background=background)


starlette_site.site.add_route("/count", counted, ["POST"])

wsgi.mount(service, "bottle", bottle_site.site, path="/bottle", anonymous=True)
wsgi.mount(service, "django", django_site.site, path="/django", anonymous=True)
wsgi.mount(service, "flask", flask_site.site, path="/flask", anonymous=True, upload=8 << 20)
asgi.mount(
    service, "starlette", starlette_site.site, path="/starlette", anonymous=True, upload=8 << 20
)
