"""Uses a generated client of tests/guests/parity.

The arguments are the URLs of a cluster, whose driver kills the node in use once this has printed a
line.
"""

import asyncio
import socket
import sys
from datetime import UTC, datetime
from urllib.parse import urlsplit

import native
import pytest
from parity import Book, CallError, Client

EMMA: Book = {"isbn": 7, "title": "Emma", "author": "Austen", "year": 1815, "series": None}


def is_up(url: str) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", urlsplit(url).port)) == 0


async def main(urls: list[str]) -> None:
    async with native.Client(urls) as typed:
        at, id, data = datetime.now(UTC), 2**64 - 1, b"\xff\0\x80"
        assert await typed.measure(at, id, data) == [{"at": at, "id": id, "data": data}]

    async with Client(urls, timeout=180) as client:
        with pytest.raises(CallError, match="UNAUTHORIZED"):
            await client.add_book("shelf:a", EMMA)
        client.set_token(await client.login("ada", "secret"))
        assert await client.add_book("shelf:a", EMMA) == 1
        assert (await client.books("shelf:a", "Austen", None))["books"] == [EMMA]

        count = after_loss = 0
        async for stocks in client.watch_stocks(["tea"]):
            assert stocks == [count], (stocks, count)
            if count == 0:
                print("watching", flush=True)
            after_loss += not all(map(is_up, urls))
            if after_loss == 20:
                break
            count += 1
            assert await client.adjust("stock:tea", 1) == count
        assert await client.whoami() == "ada"


asyncio.run(main(sys.argv[1:]))
