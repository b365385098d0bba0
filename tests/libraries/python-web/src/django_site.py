import hashlib

from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpRequest, HttpResponse, JsonResponse, StreamingHttpResponse
from django.shortcuts import redirect
from django.template import engines
from django.urls import path

settings.configure(
    ALLOWED_HOSTS=["*"],
    MIDDLEWARE=["django.middleware.common.CommonMiddleware"],
    ROOT_URLCONF=__name__,
    SECRET_KEY="only for tests",
    TEMPLATES=[{"BACKEND": "django.template.backends.django.DjangoTemplates"}],
)


def echo(request: HttpRequest, rest: str) -> HttpResponse:
    return JsonResponse(
        {
            "parts": [request.method, request.path_info, rest, request.GET.getlist("q")],
            "url": request.build_absolute_uri(),
            "cookies": request.COOKIES,
            "repeated": request.headers.get("x-many"),
            "body": request.body.decode(),
        }
    )


def cookies(request: HttpRequest) -> HttpResponse:
    response = redirect("echo", rest="é")
    response.set_cookie("a", "1")
    response.set_cookie("b", "two words", httponly=True)
    return response


def page(request: HttpRequest) -> HttpResponse:
    template = engines["django"].from_string("<p>{{ name|upper }} {{ 1234.5|floatformat:'g' }}</p>")
    return HttpResponse(template.render({"name": "<tea>"}))


def stream(request: HttpRequest) -> StreamingHttpResponse:
    return StreamingHttpResponse(
        f"{request.GET['q']} {at}\n" for at in range(int(request.GET["n"]))
    )


def upload(request: HttpRequest) -> HttpResponse:
    digest = hashlib.sha256(request.FILES["file"].read()).hexdigest()
    return HttpResponse(request.POST["note"] + digest)


def fail(request: HttpRequest) -> HttpResponse:
    raise KeyError


urlpatterns = [
    path("echo/<path:rest>", echo, name="echo"),
    *(path(one.__name__, one) for one in (cookies, page, stream, upload, fail)),
]
site = get_wsgi_application()
