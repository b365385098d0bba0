"""Mirrors a change feed into SQLite: `mirror.py DATABASE URL [--follow]`.

Without --follow it stops at the end of the feed, and prints the rows as JSON. The rows and the
cursor are committed together, so it can be killed at any time.
"""

import json
import sqlite3
import sys
from urllib.error import HTTPError
from urllib.request import ProxyHandler, build_opener

path, url, *follows = sys.argv[1:]
database = sqlite3.connect(path)
database.execute("CREATE TABLE IF NOT EXISTS rows (key PRIMARY KEY, value)")
database.execute("CREATE TABLE IF NOT EXISTS feed (id PRIMARY KEY, cursor)")
opener = build_opener(ProxyHandler({}))
while True:
    cursor = "".join(f"&cursor={one}" for (one,) in database.execute("SELECT cursor FROM feed"))
    try:
        page = json.load(opener.open(f"{url}?limit=7&wait_ms={500 if follows else 0}{cursor}"))
    except HTTPError as error:
        if error.code < 500:
            raise
        continue
    with database:
        for row in (row for change in page["changes"] for row in change["rows"]):
            stored = database.execute("SELECT value FROM rows WHERE key = ?", [row["key"]])
            assert next(stored, [None])[0] == row["before"], f"a gap or a repeat at {row}"
            database.execute("REPLACE INTO rows VALUES (?, ?)", [row["key"], row["after"]])
        database.execute("REPLACE INTO feed VALUES (1, ?)", [page["cursor"]])
    if not follows and not page["more"]:
        break
print(json.dumps(dict(database.execute("SELECT * FROM rows WHERE value IS NOT NULL"))))
