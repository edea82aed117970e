"""Routes of the admin port. The same objects register the handlers and describe the API."""

import re
from collections.abc import Awaitable, Callable
from typing import Any

import msgspec
from aiohttp import web

__all__ = ["Error", "Handler", "Route", "add_routes", "errors", "openapi"]

Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]

_ERRORS = {
    403: "a token is needed, or the cluster secret is wrong",
    404: "what the request names does not exist",
    409: "the present state does not allow this; the message says why",
    421: "another node must answer; the error's field `admin` is its address",
    503: "the shard or the cluster's record has no leader now; nothing was changed",
    504: "the outcome is unknown; check before you repeat the request",
}
"""HTTP status -> when several routes return it."""


class Error(msgspec.Struct):
    """The `error` object of every error response.

    code     For programs.
    message  For people.
    """

    code: str
    message: str


class Route(msgspec.Struct, frozen=True):
    """A route with its description.

    path    aiohttp's pattern, with parameter names in braces
    does    what the route does, in one sentence
    query   query parameter -> what it does
    body    the type of the JSON in a POST
    answer  the type of the JSON in the response, or its media type if it is not JSON
    status  the HTTP status of a successful response
    errors  HTTP status -> when the route returns it
    """

    method: str
    path: str
    handler: Handler
    does: str
    query: dict[str, str] = {}
    body: Any = None
    answer: Any = None
    status: int = 200
    errors: dict[int, str] = {}


def errors(*statuses: int) -> dict[int, str]:
    """`Route.errors` for statuses that mean the same in several routes."""
    return {status: _ERRORS[status] for status in statuses}


def add_routes(app: web.Application, routes: list[Route]) -> None:
    """Register the handlers of `routes` with `app`. HEAD works wherever GET does, as RFC 9110 demands, and
    aiohttp leaves out the body."""
    for route in routes:
        app.router.add_route(route.method, route.path, route.handler)
        if route.method == "GET":
            app.router.add_route("HEAD", route.path, route.handler)


def openapi(routes: list[Route], version: str) -> dict[str, Any]:
    """The OpenAPI 3.1 document (spec.openapis.org/oas/v3.1.0) of these routes."""
    shapes = [Error]
    shapes += [one for route in routes for one in (route.body, route.answer) if _is_shape(one)]
    found, components = msgspec.json.schema_components(
        shapes, ref_template="#/components/schemas/{name}"
    )
    schemas = dict(zip(map(repr, shapes), found, strict=True))
    paths: dict[str, dict[str, Any]] = {}
    for route in routes:
        path = re.sub(r"\{(\w+):[^/]*\}", r"{\1}", route.path)
        paths.setdefault(path, {})[route.method.lower()] = _operation(route, path, schemas)
    return {
        "openapi": "3.1.0",
        "info": {"title": "quoit admin API", "version": version},
        "paths": paths,
        "components": {"schemas": components},
    }


def _is_shape(one: Any) -> bool:
    return one is not None and not isinstance(one, str)


def _operation(route: Route, path: str, schemas: dict[str, Any]) -> dict[str, Any]:
    operation: dict[str, Any] = {
        "summary": route.does,
        "operationId": route.handler.__name__,
        "parameters": [
            {"name": name, "in": "path", "required": True, "schema": {"type": "string"}}
            for name in re.findall(r"\{(\w+)\}", path)
        ]
        + [
            {"name": name, "in": "query", "description": text, "schema": {"type": "string"}}
            for name, text in route.query.items()
        ],
        "responses": {
            str(route.status): {"description": "done", "content": _content(route, schemas)}
        },
    }
    if route.body is not None:
        schema = schemas[repr(route.body)]
        operation["requestBody"] = {
            "required": True,
            "content": {"application/json": {"schema": schema}},
        }
    wrapped = {"type": "object", "properties": {"error": schemas[repr(Error)]}}
    for status, when in route.errors.items():
        content = {"application/json": {"schema": wrapped}}
        operation["responses"][str(status)] = {"description": when, "content": content}
    return operation


def _content(route: Route, schemas: dict[str, Any]) -> dict[str, Any]:
    if isinstance(route.answer, str):
        return {route.answer: {"schema": {"type": "string"}}}
    return {"application/json": {"schema": schemas[repr(route.answer)] if route.answer else {}}}
