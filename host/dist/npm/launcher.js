#!/usr/bin/env node
// The command `vnode-host` of the npm package. It runs the binary of this platform's package, and
// behaves like that binary: signals reach it, and its exit code or signal becomes this process's.

import { spawn } from 'node:child_process';
import { createRequire } from 'node:module';
import { constants } from 'node:os';
import process from 'node:process';

const PLATFORMS = ['linux-arm64', 'linux-x64'];
const FROM_SOURCE = 'build the host from source, or run it in a Debian or Ubuntu container';
/** @type {NodeJS.Signals[]} */
const SIGNALS = ['SIGHUP', 'SIGINT', 'SIGQUIT', 'SIGTERM'];

/**
 * @param {string} what
 * @param {string} next
 * @returns {never}
 */
function fail(what, next) {
  process.stderr.write(`error: ${what}\n  next: ${next}\n`);
  process.exit(1);
}

/** Fails on a Linux without glibc, such as Alpine. The check is slow, so it follows a failure. */
function requireGlibc() {
  const report = /** @type {{ header?: object }} */ (process.report.getReport());
  if (!('glibcVersionRuntime' in (report.header ?? {}))) {
    fail(
      'vnode-host needs glibc 2.28 or later, and this system has another C library',
      FROM_SOURCE,
    );
  }
}

function findBinary() {
  const platform = `${process.platform}-${process.arch}`;
  if (!PLATFORMS.includes(platform)) {
    const next = process.platform === 'win32' ? 'install it inside WSL 2' : FROM_SOURCE;
    fail(`vnode-host has no binary for ${platform}, only for ${PLATFORMS.join(' and ')}`, next);
  }
  const require = createRequire(import.meta.url);
  const name = `vnode-host-${platform}`;
  try {
    return require.resolve(`${name}/bin/vnode-host`);
  } catch {
    requireGlibc();
    return fail(
      `the package ${name}, which has the binary, is not installed`,
      `install its .tgz file together with that of vnode-host, and without --omit=optional`,
    );
  }
}

const binary = findBinary();
// Node runs a handler only after this script's last line, and so never before the child exists.
for (const signal of SIGNALS) process.on(signal, () => child.kill(signal));
// SIGKILL cannot be forwarded, so the binary exits by itself once this process is gone.
const env = { ...process.env, VNODE_LAUNCHER_PID: String(process.pid) };
const child = spawn(binary, process.argv.slice(2), { env, stdio: 'inherit' });

child.on('error', (error) => {
  requireGlibc();
  fail(`cannot run ${binary}: ${error.message}`, 'install the package again');
});
child.on('exit', (code, signal) => {
  if (signal === null) process.exit(code ?? 1);
  // This code remains if Node ignores the signal, as it does SIGPIPE.
  process.exitCode = 128 + constants.signals[signal];
  process.removeAllListeners(signal);
  if (signal !== 'SIGUSR1') process.kill(process.pid, signal);
});
