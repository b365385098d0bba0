import assert from 'node:assert/strict';
import * as node from 'node:crypto';
import { test } from 'node:test';
import { promisify } from 'node:util';

import { app } from '../src/index.ts';
import guestCrypto from '../src/node/crypto.ts';
import { TestNode } from '../src/testing/index.ts';
import { describe, Dice } from './probes/dice.ts';
import { nodeCryptoProbes, pemOf } from './probes/node-crypto.ts';
import { sandbox } from './sandbox.ts';

const guest = guestCrypto as unknown as typeof node;
const [host, { run }] = [new TestNode(app({ name: 'crypto' })), sandbox()];

for (const name of Object.keys(nodeCryptoProbes(node))) {
  test(`the probe ${name} agrees with Node`, () => {
    for (let seed = 0; seed < 30; seed++) {
      const observe = (crypto: typeof node, dice = new Dice(seed)) =>
        describe(nodeCryptoProbes(crypto)[name]!(dice), dice);
      assert.equal(run(() => observe(guest)), observe(node));
    }
  });
}

test('Node and a guest accept the signatures of each other, but none in a second encoding', () => {
  const data = Uint8Array.of(1);
  for (const kind of ['RSA', 'P-256', 'P-384', 'P-521'] as const) {
    const key = { key: pemOf(kind), padding: kind === 'RSA' ? 6 : undefined };
    const theirs = node.sign('sha256', data, key);
    assert.ok(node.verify('sha256', data, key, run(() => guest.sign('sha256', data, key))));
    assert.ok(run(() => guest.verify('sha256', data, key, theirs)));
    assert.ok(!run(() => guest.verify('sha256', data, key, Uint8Array.of(...theirs, 0))));
  }
});

test('a callback runs later in a procedure, and is refused in a command', () => {
  const derived = host.run(async () => {
    const { publicKey } = await promisify(guest.generateKeyPair)('ed25519');
    const key = await new Promise((done) => guest.scrypt('a', 'b', 8, (_, bytes) => done(bytes)));
    return [publicKey.type, (key as Buffer).toString('hex')];
  });
  assert.deepEqual(derived, ['public', node.scryptSync('a', 'b', 8).toString('hex')]);
  assert.throws(() => run(() => guest.randomBytes(1, () => {})), /a command is synchronous/);
});

test('what is missing is named, and a public key of another kind never becomes a secret', () => {
  const { publicKey } = node.generateKeyPairSync('ec', { namedCurve: 'secp256k1' });
  const pem = publicKey.export({ format: 'pem', type: 'spki' });
  assert.equal(run(() => guest.createPublicKey(pem).type), 'public');
  const locked = node
    .createPrivateKey(pemOf('P-256'))
    .export({ format: 'pem', type: 'pkcs8', cipher: 'aes-128-cbc', passphrase: 'abcd' });
  const data = new Uint8Array(16);
  const cases: [() => unknown, RegExp][] = [
    [() => guest.verify('sha256', data, pem, data), /this kind of key; use RSA, P-256/],
    [() => guest.sign('sha256', data, { key: locked, passphrase: 'abcd' }), /encrypted keys/],
    [() => guest.createHash('sha3-256'), /the hash sha3-256; use one of md5/],
    [() => guest.createCipheriv('aes-128-ccm', data, data), /the cipher aes-128-ccm/],
    [() => guest.generateKeyPairSync('rsa', { modulusLength: 2048 }), /generation of rsa/],
    [() => guest.publicEncrypt({ key: pemOf('RSA'), padding: 1 }, data), /use RSA with OAEP/],
  ];
  for (const [use, message] of cases) assert.throws(() => run(use), message);
});
