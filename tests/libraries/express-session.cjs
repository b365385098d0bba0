// express-session with connect-redis through a failover: express-session.cjs redis://HOST:PORT

const assert = require("node:assert/strict");
const { once } = require("node:events");
// The package exports only to `import`, which ignores NODE_PATH.
const { RedisStore } = require(`${process.env.NODE_PATH}/connect-redis/dist/connect-redis.js`);
const express = require("express");
const session = require("express-session");
const { createClient } = require("redis");
const { run } = require("./failover.cjs");

function application(store) {
  const app = express();
  app.use(session({ store, secret: "test", resave: false, saveUninitialized: false }));
  // The implicit save at the end of a response cannot report an error to the browser.
  app.post("/login/:user", (request, response, next) => {
    request.session.user = request.params.user;
    request.session.save((error) => (error ? next(error) : response.end()));
  });
  app.post("/logout", (request, response, next) => {
    request.session.destroy((error) => (error ? next(error) : response.end()));
  });
  app.get("/me", (request, response) => response.send(request.session.user ?? "nobody"));
  app.use((error, _request, response, _next) => response.status(500).send(error.message));
  return app;
}

async function step(base, n) {
  const ask = async (method, path, cookie = "") => {
    const response = await fetch(base + path, { method, headers: { cookie } });
    const text = await response.text();
    assert.ok(response.ok, text);
    return { text, cookie: response.headers.get("set-cookie")?.split(";")[0] };
  };
  const stays = await ask("POST", `/login/user${n}`);
  const leaves = await ask("POST", "/login/guest");
  await ask("POST", "/logout", leaves.cookie);
  return async () => {
    assert.equal((await ask("GET", "/me", stays.cookie)).text, `user${n}`);
    assert.equal((await ask("GET", "/me", leaves.cookie)).text, "nobody");
  };
}

async function main(url) {
  const client = await createClient({ url }).connect();
  const store = new RedisStore({ client });
  const server = application(store).listen(0, "127.0.0.1");
  await once(server, "listening");
  const base = `http://127.0.0.1:${server.address().port}`;

  const kept = await run((n) => step(base, n));
  assert.ok((await store.length()) >= kept);
  server.close();
  await client.close();
}

main(process.argv[2]);
