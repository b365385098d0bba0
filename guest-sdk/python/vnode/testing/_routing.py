"""Finds the route or the file of a request, and the response to an error, as the host does."""

import mimetypes
from urllib.parse import unquote

from .._route import CommandRoute, Route
from .._values import Error, NotFound
from ..app import App
from ..web import Request, Response

_HOST_STATUSES = {
    "ERR": 500,
    "INDEXING": 503,
    "TOOBIG": 413,
    "BUSY": 503,
    "FETCHDENIED": 502,
    "FETCHFAILED": 502,
    "FETCHTOOBIG": 502,
    "FETCHTIMEOUT": 504,
    "TIMEOUT": 504,
}


def find_route(app: App, request: Request) -> tuple[Route, dict[str, str]] | None:
    """The route of a request, with the values of its parameters."""
    path = [unquote(segment) for segment in _segments(request.path)]
    routes: list[Route | CommandRoute] = [*app.routes, *app.command_routes]
    for route in sorted(routes, key=_precedence):
        method = route.method.removeprefix("CROSS_SITE_")
        if method == request.method and (params := _match(route, path)) is not None:
            if isinstance(route, CommandRoute):
                raise RuntimeError("only a real node serves a `route_to`; use `RealNode`")
            return route, params
    return None


def find_mount(app: App, request: Request) -> tuple[Route, dict[str, str]] | None:
    """The mounted application that takes a request which no route or file answers."""
    is_file = request.method in ("GET", "HEAD") and _file_path(request) in app.files
    mount = None if is_file else _route_above(app, request, "ANY")
    origin = f"http://{request.header('host') or 'localhost'}"
    return (mount, {"origin": origin}) if mount else None


def _route_above(app: App, request: Request, method: str) -> Route | None:
    """Among the routes with this method, the one with the longest prefix of the request's path."""
    path = [unquote(segment) for segment in _segments(request.path)]
    routes = (one for one in app.routes if one.method.removeprefix("CROSS_SITE_") == method)
    depths = {one: len(_segments(one.path)) for one in routes}
    covering = [one for one, depth in depths.items() if _match(one, path[:depth]) is not None]
    return max(covering, key=depths.__getitem__) if covering and path[:1] != ["_vnode"] else None


def find_error_route(
    app: App, request: Request, refusal: Error
) -> tuple[Route, dict[str, str]] | None:
    """The route that shapes a refusal of the host, with its parameters."""
    path = [unquote(segment) for segment in _segments(request.path)]
    if (route := _route_above(app, request, "ERROR")) is None:
        return None
    has_route = any(_match(one, path) is not None for one in app.routes if one.method != "ERROR")
    params = {"status": "404", "code": refusal.code, "message": refusal.message, "request_id": "0"}
    if refusal.code == "UNAUTHORIZED":
        params.update(status="401")
    elif has_route or request.path in app.files:
        params.update(status="405", code="INVALID", message="this path allows only other methods")
    return route, params


def file_response(app: App, request: Request) -> Response:
    path = _file_path(request)
    if request.method != "GET" or path not in app.files:
        raise NotFound("not found")
    media_type = mimetypes.guess_type(path)[0] or "application/octet-stream"
    return Response(app.files[path], headers={"content-type": media_type})


def error_response(app: App, error: Error) -> Response:
    status = app.statuses.get(error.code) or _HOST_STATUSES.get(error.code, 400)
    return Response.json({"error": {"code": error.code, "message": error.message}}, status)


def _file_path(request: Request) -> str:
    return request.path + "index.html" * request.path.endswith("/")


def _segments(path: str) -> list[str]:
    return path.removesuffix("/").split("/")[1:]


def _precedence(route: Route | CommandRoute) -> list[tuple[bool, bool]]:
    """Sorts a literal before a parameter, and that before the rest of a path."""
    return [(one.startswith("{"), one.startswith("{*")) for one in _segments(route.path)]


def _match(route: Route | CommandRoute, path: list[str]) -> dict[str, str] | None:
    params = {}
    for segment in _segments(route.path):
        count = len(path) if segment.startswith("{*") else 1
        taken, path = path[:count], path[count:]
        if taken and segment.startswith("{"):
            params[segment.strip("{*}")] = "/".join(taken)
        elif taken != [segment]:
            return None
    return None if path else params
