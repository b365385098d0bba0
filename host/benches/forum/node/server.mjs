// The forum in Fastify and SQLite: node server.mjs PORT. Every commit is synced before its reply.

import Database from 'better-sqlite3';
import Fastify from 'fastify';
import * as z from 'zod';

const Draft = z.object({
  author: z.int().min(0),
  title: z.string().min(1).max(200),
  body: z.string().min(1).max(10_000),
});
const Profile = z.object({ id: z.int(), name: z.string().min(1), bio: z.string() });
const Transfer = z.object({ from: z.int(), to: z.int(), amount: z.int().min(1) });

const db = new Database('forum.db');
db.exec(`
  PRAGMA journal_mode = WAL;
  PRAGMA synchronous = FULL;
  CREATE TABLE authors (id INTEGER PRIMARY KEY, name TEXT, bio TEXT, credits INTEGER);
  CREATE TABLE posts (board INTEGER, id INTEGER, author INTEGER, title TEXT, body TEXT,
    PRIMARY KEY (board, id)) WITHOUT ROWID`);

const POSTS = 'SELECT id, author, title, body FROM posts WHERE board = ?';
const onePost = db.prepare(`${POSTS} AND id = ?`);
const newest = db.prepare(`${POSTS} ORDER BY id DESC LIMIT 200`);
const withAuthors = db.prepare(`
  SELECT posts.id, author, title, body, name, bio FROM posts JOIN authors ON authors.id = author
  WHERE board = ? ORDER BY posts.id DESC LIMIT 50`);
const addPost = db.prepare(`
  INSERT INTO posts SELECT @board, coalesce(max(id), 0) + 1, @author, @title, @body
  FROM posts WHERE board = @board RETURNING id`);
const register = db.prepare('INSERT INTO authors VALUES (@id, @name, @bio, 1000000) RETURNING id');
const credits = db.prepare('SELECT credits FROM authors WHERE id = ?');
const adjust = db.prepare(`
  UPDATE authors SET credits = credits + ? WHERE id = ? RETURNING credits`);

function refuse(statusCode, message) {
  throw Object.assign(new Error(message), { statusCode });
}

const found = (value) => value ?? refuse(404, 'there is no such record');
const valid = (schema, body) => schema.safeParse(body).data ?? refuse(422, 'the body is invalid');

const transfer = db.transaction(({ from, to, amount }) => {
  const { credits: left } = found(adjust.get(-amount, from));
  if (left < 0) refuse(409, 'too few credits');
  found(adjust.get(amount, to));
  return { left };
});

const ENTITIES = { '&': '&amp;', '<': '&lt;', '>': '&gt;', '"': '&quot;' };
const escape = (text) => text.replace(/[&<>"]/g, (letter) => ENTITIES[letter]);

const site = Fastify();
site.get('/hello', async () => ({ hello: 'world' }));
site.get('/authors/:id/credits', async ({ params }) => found(credits.get(+params.id)));
site.post('/authors', async ({ body }) => register.get(valid(Profile, body)));
site.post('/transfers', async ({ body }) => transfer(valid(Transfer, body)));

site.get('/boards/:board/posts/:id', async ({ params }) =>
  found(onePost.get(+params.board, +params.id)),
);

site.post('/boards/:board/posts', async ({ params, body }) =>
  addPost.get({ board: +params.board, ...valid(Draft, body) }),
);

site.get('/boards/:board/posts', async ({ params }) =>
  withAuthors.all(+params.board).map(({ id, author, title, body, name, bio }) => ({
    id,
    author: { id: author, name, bio },
    title,
    body,
  })),
);

site.get('/boards/:board/page', async ({ params }, reply) => {
  const row = ({ id, title, body }) =>
    `<tr><td>${id}</td><td>${escape(title)}</td><td>${escape(body)}</td></tr>`;
  const rows = newest.all(+params.board).map(row);
  reply.type('text/html; charset=utf-8');
  return `<!doctype html><title>Posts</title><table>${rows.join('')}</table>`;
});

await site.listen({ host: '127.0.0.1', port: +process.argv[2] });
console.log('ready');
