"""Uses blocking HTTP clients, and clients of services that are built on them."""

import io
from collections.abc import Callable

import boto3
import httplib2
import httpx
import requests
import stripe
import urllib3
from slack_sdk import WebClient

from vnode.app import App
from vnode.fetch import secret_auth

service = App("clients", version="0.1.0")

SESSION, CLIENT = requests.Session(), httpx.Client()
AWS = boto3.Session("id", "key", region_name="eu-west-1")
AWS.client("s3")


def with_cookies(url: str) -> object:
    with requests.Session() as session:
        response = session.get(f"{url}/login")
        return response.text, [one.status_code for one in response.history]


def with_retries(url: str) -> object:
    retry = urllib3.Retry(2, status_forcelist=[503], backoff_factor=0.01)
    return urllib3.request("GET", f"{url}/busy", retries=retry)


def with_httpx_stream(url: str) -> object:
    with CLIENT.stream("GET", f"{url}/lines") as response:
        return list(response.iter_lines())


def with_s3(url: str) -> object:
    s3 = AWS.client("s3", endpoint_url=url)
    stored = s3.put_object(Bucket="shop", Key="tea", Body=io.BytesIO(bytes(200_000)))
    return stored["ETag"], s3.get_object(Bucket="shop", Key="tea")["Body"].read()


def with_stripe(url: str) -> object:
    client = stripe.StripeClient("sk_test", base_addresses={"api": url})
    return client.v1.customers.create({"name": "Ada"}).name


def pieces() -> object:
    return iter([b"a", b"b"])


USES: dict[str, Callable[[str], object]] = {
    "requests-json": lambda url: SESSION.post(f"{url}/echo", json={"a": "é"}).json(),
    "requests-chunks": lambda url: SESSION.post(f"{url}/echo", pieces()).text,
    "requests-large": lambda url: len(SESSION.put(f"{url}/echo", bytes(1 << 20)).content),
    "requests-gzip": lambda url: requests.get(f"{url}/gzip").text,
    "requests-head": lambda url: requests.head(f"{url}/lines").content,
    "requests-lines": lambda url: list(SESSION.get(f"{url}/lines", stream=True).iter_lines()),
    "requests-cookies": with_cookies,
    "requests-status": lambda url: requests.get(f"{url}/busy").raise_for_status(),
    "requests-timeout": lambda url: requests.get(f"{url}/silent", timeout=0.05),
    "urllib3-retries": with_retries,
    "httplib2": lambda url: httplib2.Http().request(f"{url}/echo", "POST", "tea")[1],
    "httpx-json": lambda url: httpx.post(f"{url}/echo", json=[1]).json(),
    "httpx-chunks": lambda url: CLIENT.post(f"{url}/echo", content=pieces()).text,
    "httpx-stream": with_httpx_stream,
    "httpx-timeout": lambda url: CLIENT.get(f"{url}/silent", timeout=0.05),
    "boto3": with_s3,
    "slack-sdk": lambda url: WebClient("token", f"{url}/").api_test()["ok"],
    "stripe": with_stripe,
}

SECRET = secret_auth("KEY", "", header="x-key")
ONLY_IN_A_GUEST: dict[str, Callable[[str], object]] = {
    "secret": lambda url: requests.get(f"{url}/to?/key", auth=SECRET).text,
    "secret-elsewhere": lambda url: requests.get(f"{url}/to?https://b.test/key", auth=SECRET).text,
    "httpx-secret": lambda url: httpx.get(f"{url}/key", auth=SECRET).text,
    "tls": lambda _: requests.get("https://a.test/gzip").text,
    "unverified": lambda _: requests.get("https://a.test", verify=False),
    "own-authority": lambda _: requests.get("https://a.test", verify=__file__),
    "refused": lambda url: urllib3.request("GET", f"{url}/refused", retries=False),
}


def outcome(name: str, url: str) -> str:
    try:
        return repr((USES | ONLY_IN_A_GUEST)[name](url))
    except (OSError, ValueError, httpx.HTTPError, urllib3.exceptions.HTTPError) as error:
        return type(error).__name__


@service.post("/{name}", anonymous=True)
async def use(name: str, url: str) -> str:
    return outcome(name, url)
