// guests/chat: `chat.js URL URL ROOM`. Ada's window uses the first node and Bob's the second.
//
// The scenario plays the model, and prints its URL. Later it prints `kill`. The driver answers each
// line once it has configured the service, or killed the primary of the room and its first answer.
// The model writes an answer of 1800 pieces in CHAT_ANSWER_SECONDS (2 by default).

import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import { createServer } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import process from 'node:process';
import { createInterface } from 'node:readline';
import { json } from 'node:stream/consumers';
import { setTimeout } from 'node:timers/promises';

import { args, checkLayout, click, origin, scenario, sees, until } from './browser.js';

const [bobsOrigin, room] = args;
const INVITATION = 'a-long-and-secret-text';
const WORDS = ['Green', 'thé', 'needs', '80°', 'and', '<b>', 'two', 'minutes'];
const PIECES = Array.from({ length: 1800 }, (_, at) => `${WORDS[at % 9] ?? at} `);
const PAUSE_MS = (1000 * Number(process.env.CHAT_ANSWER_SECONDS ?? 2)) / PIECES.length;

/** The model goes no further than `released` pieces, so that no timing decides the test. */
const model = { released: 0, requests: 0, open: 0 };

const server = createServer(async (request, response) => {
  assert.equal(request.url, '/v1/chat/completions');
  assert.equal(request.headers.authorization, 'Bearer s3cret');
  assert.match(request.headers['user-agent'], /^OpenAI\/JS/);
  const { messages } = await json(request);
  const draft = messages.at(-1).content.includes('Continue') ? messages.at(-2).content : '';
  model.requests++;
  model.open++;
  response.on('close', () => model.open--).writeHead(200, { 'content-type': 'text/event-stream' });
  const send = (choice) => response.write(`data: ${JSON.stringify({ choices: [choice] })}\n\n`);
  for (let at = draft.split(' ').length - 1; at < PIECES.length; await setTimeout(PAUSE_MS)) {
    if (response.destroyed) return;
    if (at < model.released) send({ delta: { content: PIECES[at++] } });
    else await setTimeout(50);
  }
  send({ delta: {}, finish_reason: 'stop' });
  response.end('data: [DONE]\n\n');
});

const driver = createInterface({ input: process.stdin });

async function tellDriver(line) {
  console.log(line);
  await once(driver, 'line');
}

async function enter(page, address, name, invitation = INVITATION) {
  page.setDefaultTimeout(1000 * Number(process.env.TEST_PATIENCE ?? 90));
  await page.goto(`${address}/#${room}/${invitation}`);
  await page.getByLabel('Your name').fill(name);
  await click(page, 'Enter');
}

/** Lets the model write up to this many pieces, and waits until each window shows exactly those. */
async function streamUpTo(count, windows) {
  model.released = count;
  const expected = PIECES.slice(0, count).join('');
  for (const page of windows) {
    const shown = () => page.locator('.answer p').last().textContent();
    await until(`${count} pieces`, async () => (await shown()) === expected);
  }
}

async function showsTyping(ada, bob) {
  await sees(ada.getByLabel('Here'), 'Bob');
  await ada.getByLabel('Message').fill('How do I brew green tea?');
  await sees(bob, 'Ada is typing');
  await click(ada, 'Ask');
  await bob.getByText('is typing').waitFor({ state: 'hidden' });
}

async function resumes(ada, bob) {
  await streamUpTo(400, [ada, bob]);
  await Promise.all([streamUpTo(800, [bob]), ada.reload()]);
  await streamUpTo(900, [ada, bob]);
  assert.equal(model.requests, 1);
  model.released = 1300;
  await tellDriver('kill');
  await streamUpTo(1400, [ada, bob]);
  await streamUpTo(PIECES.length, [ada, bob]);
  await ada.locator('.answer time').waitFor();
  assert(model.requests > 1);
  assert.equal(await ada.locator('.answer small').count(), 0);
}

async function stops(ada, bob) {
  model.released = 0;
  await bob.getByLabel('Message').fill('And more briefly?');
  await click(bob, 'Ask');
  await streamUpTo(20, [ada, bob]);
  assert.equal(model.open, 1);
  await click(ada, 'Stop');
  await sees(bob, 'Stopped');
  await until('the request to be closed', () => model.open === 0);
  await streamUpTo(20, [ada, bob]);
}

async function attaches(ada, bob, eve) {
  const [folder, bytes] = [await mkdtemp(join(tmpdir(), 'chat-')), randomBytes(50e6)];
  const file = bob.getByRole('button', { name: 'tea garden.mov 50.0 MB' });
  try {
    await writeFile(join(folder, 'tea garden.mov'), bytes);
    await ada.getByLabel('Attach').setInputFiles(join(folder, 'tea garden.mov'));
    await file.waitFor();
  } finally {
    await rm(folder, { recursive: true });
  }
  const [request, saved] = await Promise.all([
    bob.waitForRequest(/files/),
    bob.waitForEvent('download'),
    file.click(),
  ]);
  assert(bytes.equals(await readFile(await saved.path())));

  await enter(eve, origin, 'Eve', 'not-the-invitation');
  await sees(eve, 'you need an invitation');
  const token = await eve.evaluate(() => globalThis.localStorage.getItem('chat-token'));
  const status = async (headers) => (await fetch(request.url(), { headers })).status;
  assert.equal(await status({}), 401);
  assert.equal(await status({ authorization: `Bearer ${token}` }), 403);
}

await once(server.listen(0, '127.0.0.1'), 'listening');
await tellDriver(`http://127.0.0.1:${server.address().port}/v1`);
await scenario(async (ada) => {
  const newWindow = () => ada.context().browser().newPage();
  const bob = await newWindow();
  await Promise.all([enter(ada, origin, 'Ada'), enter(bob, bobsOrigin, 'Bob')]);
  await showsTyping(ada, bob);
  await resumes(ada, bob);
  await stops(ada, bob);
  await attaches(ada, bob, await newWindow());
  await checkLayout(ada, 'chat');
});
server.close();
driver.close();
