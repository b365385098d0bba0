// Prints what Node, and so OpenSSL, computes for the inputs in src/tests.rs:
// node answers.mjs > src/answers.json

import * as crypto from 'node:crypto';

const answers = {};
const note = (name, bytes) => (answers[name] = Buffer.from(bytes).toString('hex'));
const input = (length) => Buffer.from(Array.from({ length }, (_, i) => i * 7 + length));
const numbers = (name, key) => {
  for (const [member, text] of Object.entries(key.export({ format: 'jwk' }))) {
    if (!/kty|crv/.test(member)) note(`${name} ${member}`, Buffer.from(text, 'base64url'));
  }
};

const HASHES = ['Md5', 'Sha1', 'Sha224', 'Sha256', 'Sha384', 'Sha512'];
for (const hash of HASHES) {
  note(`digest ${hash}`, crypto.createHash(hash).update(input(300)).digest());
  note(`hmac ${hash}`, crypto.createHmac(hash, input(200)).update(input(300)).digest());
  note(`hkdf ${hash}`, crypto.hkdfSync(hash, input(20), input(0), input(5), 70));
  note(`pbkdf2 ${hash}`, crypto.pbkdf2Sync(input(9), input(16), 1030, 70, hash));
}
for (const [N, r, p] of [[2, 1, 1], [1024, 8, 2], [16, 3, 5]]) {
  note(`scrypt ${N} ${r} ${p}`, crypto.scryptSync(input(9), input(16), 40, { N, r, p }));
}

for (const size of [16, 24, 32]) {
  const seal = (name, mode, iv, length, authTagLength) => {
    const cipher = crypto.createCipheriv(mode, input(size), iv, { authTagLength });
    if (authTagLength) cipher.setAAD(input(21));
    const parts = [cipher.update(input(length)), cipher.final()];
    note(`${name} ${size}`, Buffer.concat(authTagLength ? [...parts, cipher.getAuthTag()] : parts));
  };
  seal('cbc', `aes-${size * 8}-cbc`, input(16), 37);
  seal('ctr', `aes-${size * 8}-ctr`, Buffer.alloc(16, 255), 37);
  seal('wrap', `id-aes${size * 8}-wrap`, Buffer.alloc(8, 0xa6), 40);
  for (const [iv, tag] of [[12, 16], [12, 12], [16, 16], [1, 4]]) {
    seal(`gcm ${iv} ${tag}`, `aes-${size * 8}-gcm`, input(iv), 37, tag);
  }
}

for (const curve of ['P256', 'P384', 'P521', 'Ed25519', 'X25519']) {
  const type = curve[0] === 'P' ? 'ec' : curve.toLowerCase();
  const pair = () => crypto.generateKeyPairSync(type, { namedCurve: curve.replace('P', 'P-') });
  const [{ privateKey }, { publicKey }] = [pair(), pair()];
  numbers(curve, privateKey);
  if (type !== 'ed25519') {
    numbers(`${curve} other`, publicKey);
    note(`${curve} secret`, crypto.diffieHellman({ privateKey, publicKey }));
  }
  if (type !== 'x25519') {
    const key = { key: privateKey, dsaEncoding: 'ieee-p1363' };
    note(`${curve} signature`, crypto.sign(type === 'ec' ? 'sha1' : null, input(50), key));
  }
}

for (const modulusLength of [1024, 2048]) {
  const [name, { privateKey: key }] = [
    `rsa ${modulusLength}`,
    crypto.generateKeyPairSync('rsa', { modulusLength }),
  ];
  numbers(name, key);
  for (const hash of modulusLength === 1024 ? HASHES : ['Sha256']) {
    note(`${name} ${hash}`, crypto.sign(hash, input(50), key));
  }
  const padding = crypto.constants.RSA_PKCS1_PSS_PADDING;
  for (const saltLength of [0, 32]) {
    note(`${name} pss ${saltLength}`, crypto.sign('sha256', input(50), { key, padding, saltLength }));
  }
  const oaep = { key, oaepHash: 'sha256', oaepLabel: input(3) };
  note(`${name} oaep`, crypto.publicEncrypt(oaep, input(50)));
}

console.log(JSON.stringify(answers, null, 2));
