// Reads an article, reads a feed and posts a comment, with one prepared statement each and one
// process for each core. Usage: node server.js PORT DATABASE_PORT AUTHORS FOLLOWED ARTICLES_EACH

import { Buffer } from 'node:buffer';
import cluster from 'node:cluster';
import { createHmac, timingSafeEqual } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { availableParallelism } from 'node:os';
import process from 'node:process';
import { json } from 'node:stream/consumers';

import pg from 'pg';

const [port, databasePort, authors, followed, each] = process.argv.slice(2).map(Number);
const pool = new pg.Pool({ host: '127.0.0.1', port: databasePort, user: 'postgres' });

const PROFILE = `json_build_object('username', u.username, 'bio', u.bio, 'image', u.image,
  'following', EXISTS (SELECT FROM follows WHERE follower = $1 AND author = u.id)) AS author`;
const PREVIEW = `slug, title, description, tags AS "tagList", created_at AS "createdAt",
  updated_at AS "updatedAt", favorites AS "favoritesCount", ${PROFILE},
  EXISTS (SELECT FROM favorites WHERE article = a.id AND reader = $1) AS favorited`;
const STATEMENTS = {
  article: `SELECT body, ${PREVIEW} FROM articles a JOIN users u ON u.id = a.author WHERE slug = $2`,
  feed: `SELECT ${PREVIEW}, (SELECT sum(articles)::int FROM follows JOIN article_counts USING (author)
      WHERE follower = $1) AS total
    FROM (SELECT a.* FROM follows f, LATERAL
      (SELECT * FROM articles WHERE author = f.author ORDER BY created_at DESC LIMIT 20) a
      WHERE follower = $1 ORDER BY created_at DESC LIMIT 20) a
    JOIN users u ON u.id = a.author ORDER BY created_at DESC`,
  comment: `WITH c AS (INSERT INTO comments (article, author, body)
      SELECT id, $1, $3 FROM articles WHERE slug = $2 RETURNING *)
    SELECT c.id, created_at AS "createdAt", created_at AS "updatedAt", body, ${PROFILE}
    FROM c JOIN users u ON u.id = c.author`,
};

/** @param {keyof typeof STATEMENTS} name @param {unknown[]} values */
const query = async (name, ...values) =>
  (await pool.query({ name, text: STATEMENTS[name], values })).rows;

/** @param {string} text */
const sign = (text) => createHmac('sha256', 'a key for the benchmark').update(text).digest();

/** The user of a valid JSON Web Token. @param {string} token */
function userOf(token) {
  const [header, payload = '', signature = ''] = token.split('.');
  const { sub, exp } = JSON.parse(Buffer.from(payload, 'base64url').toString());
  const isSigned = timingSafeEqual(
    sign(`${header}.${payload}`),
    Buffer.from(signature, 'base64url'),
  );
  if (!isSigned || exp < Date.now() / 1000) throw new Error('invalid token');
  return Number(sub);
}

/** @param {import('node:http').IncomingMessage} request */
async function answer(request) {
  const user = userOf(request.headers.authorization?.split(' ')[1] ?? '');
  const slug = request.url?.split('/')[3];
  if (request.method === 'POST') {
    const { comment } = /** @type {{comment: {body: string}}} */ (await json(request));
    return { comment: (await query('comment', user, slug, comment.body))[0] };
  }
  if (slug !== 'feed') return { article: (await query('article', user, slug))[0] };
  const rows = await query('feed', user);
  return {
    articlesCount: rows[0].total,
    articles: rows.map((row) => ({ ...row, total: undefined })),
  };
}

/** Creates the data that the benchmark gives Conduit too, and prints the last user's token. */
async function prepare() {
  await pool.query(readFileSync(new URL('schema.sql', import.meta.url), 'utf8'));
  await pool.query(`
    INSERT INTO users SELECT id, 'user' || id FROM generate_series(1, ${authors + 1}) id;
    INSERT INTO follows SELECT ${authors + 1}, id FROM generate_series(1, ${followed}) id;
    INSERT INTO article_counts SELECT id, ${each} FROM generate_series(1, ${authors}) id;
    INSERT INTO articles (author, slug, title, description, body, tags)
      SELECT author, 'title-' || author || '-' || nth, 'Title', repeat('d', 100), repeat('b', 1000), '{tag}'
      FROM generate_series(1, ${each}) nth, generate_series(1, ${authors}) author ORDER BY nth, author`);
  await pool.query('VACUUM ANALYZE');
  await pool.query('CHECKPOINT');
  const parts = [{ alg: 'HS256' }, { sub: `${authors + 1}`, exp: Date.now() / 1000 + 86400 }];
  const text = parts
    .map((part) => Buffer.from(JSON.stringify(part)).toString('base64url'))
    .join('.');
  console.log(`token ${text}.${sign(text).toString('base64url')}`);
}

if (cluster.isPrimary) {
  await prepare();
  let starting = availableParallelism();
  cluster.on('listening', () => --starting || console.log('ready'));
  Array.from({ length: starting }, () => cluster.fork());
} else {
  const server = createServer(async (request, response) => {
    const body = await answer(request);
    response.statusCode = Object.values(body).includes(undefined) ? 404 : 200;
    response.setHeader('content-type', 'application/json').end(JSON.stringify(body));
  });
  server.listen(port, '127.0.0.1');
}
