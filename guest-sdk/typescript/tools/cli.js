#!/usr/bin/env node
// Builds, tests or lints the project in the current directory.

import { spawnSync } from 'node:child_process';
import { readdir, rm } from 'node:fs/promises';
import { createRequire } from 'node:module';
import { dirname, join } from 'node:path';
import { parseArgs } from 'node:util';

import { build } from './build.js';
import { bundleTests } from './test-bundle.js';
import { projectVariables } from './variables.js';

const NODE_MIN = 26;

/** npm only warns about `engines`, and an older Node would fail somewhere in the SDK's code. */
function checkNode() {
  if (parseInt(process.versions.node) >= NODE_MIN) return;
  throw new Error(`the SDK needs Node.js ${NODE_MIN} or later, and this is ${process.version}
  in: ${process.execPath}
  next: install a newer one from https://nodejs.org`);
}

/** Runs Node, and exits if it fails. */
function node(...args) {
  const { status } = spawnSync(process.execPath, args, { stdio: 'inherit' });
  if (status !== 0) process.exit(status ?? 1);
}

/** A program of one of the SDK's dependencies, wherever npm has put it. */
function program(dependency, path) {
  return join(dirname(createRequire(import.meta.url).resolve(`${dependency}/package.json`)), path);
}

function checkTypes() {
  node(program('typescript', 'bin/tsc'));
}

async function test() {
  const outdir = 'target/tests';
  await rm(outdir, { recursive: true, force: true });
  await bundleTests(outdir);
  const files = await readdir(outdir, { recursive: true }).catch(() => []);
  const tests = files.filter((file) => file.endsWith('.mjs')).map((file) => join(outdir, file));
  if (tests.length === 0) throw new Error('there are no tests; add a file tests/NAME.test.ts');
  // A test's own code finds the same secrets in `process.env` as its guest.
  const { secrets, standIns } = projectVariables();
  for (const name of secrets) process.env[name] = standIns[name];
  node('--enable-source-maps', '--test', '--test-reporter=spec', '--test-timeout=600000', ...tests);
}

function lint() {
  checkTypes();
  node(program('eslint', 'bin/eslint.js'), '--max-warnings=0', '.');
}

const BUILD_OPTIONS = {
  out: { type: 'string' },
  static: { type: 'string' },
  strict: { type: 'boolean' },
};

const commands = { build, lint, test };
const name = process.argv[2];
if (!Object.hasOwn(commands, name)) {
  console.error('usage: vnode-sdk build [--out FILE] [--static DIR] [--strict] | lint | test');
  process.exit(2);
}
try {
  checkNode();
  const options = name === 'build' ? BUILD_OPTIONS : {};
  await commands[name](parseArgs({ args: process.argv.slice(3), options }).values);
} catch (error) {
  // esbuild has already printed its errors, with their source lines.
  if (!error.errors) console.error(`error: ${error.message}`);
  process.exit(1);
}
