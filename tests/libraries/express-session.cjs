// express-session with connect-redis through a failover: express-session.cjs redis://HOST:PORT
// run.py describes the protocol.

const assert = require("node:assert/strict");
const { once } = require("node:events");
const { setTimeout: pause } = require("node:timers/promises");
const { RedisStore } = require("connect-redis");
const express = require("express");
const session = require("express-session");
const { createClient } = require("redis");

const STEPS = 10;
const PAUSE_MS = 20;
const FAILOVER = /\b(TIMEOUT|TRYAGAIN|CLUSTERDOWN)\b/;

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

  const checks = [];
  let n = 0;
  while (n < STEPS) checks.push(await step(base, n++));
  console.log("ready");

  process.stdin.resume();
  let interrupted = 0;
  let succeededSinceKill = 0;
  while (succeededSinceKill < STEPS) {
    const isKilled = process.stdin.readableEnded;
    try {
      checks.push(await step(base, n++));
      if (isKilled) succeededSinceKill++;
    } catch (error) {
      if (!FAILOVER.test(error.message) || ++interrupted > STEPS) throw error;
    }
    await pause(PAUSE_MS);
  }

  for (const check of checks) await check();
  assert.ok((await store.length()) >= checks.length);
  console.log(`${checks.length} steps kept, ${interrupted} interrupted`);
  server.close();
  await client.close();
}

main(process.argv[2]);
