// The algorithms on elliptic curves: ECDSA, ECDH, Ed25519 and X25519.

import { joined } from '../web/idl.ts';
import { BITS, decode, encode, hex, INTEGER, integer, OCTETS, SEQUENCE } from './der.ts';
import { sequence, ZERO } from './der.ts';
import { CryptoKey, fail, hashOf, named } from './key.ts';
import type { Algorithm, Bytes, Key, Material, Params } from './key.ts';
import { native, type Curve, type Hash } from './native.ts';
import { randomBytes } from './random.ts';

/** `bits` is the size of a private key, and `name` the one in OpenSSL. */
export const CURVES = {
  'P-256': { curve: 'p256', bits: 256, name: 'prime256v1', oid: '06082a8648ce3d030107' },
  'P-384': { curve: 'p384', bits: 384, name: 'secp384r1', oid: '06052b81040022' },
  'P-521': { curve: 'p521', bits: 521, name: 'secp521r1', oid: '06052b81040023' },
} as const;
export const EC_PUBLIC_KEY = '06072a8648ce3d0201';

const SIGNING = { private: ['sign'], public: ['verify'] };
const AGREEING = { private: ['deriveBits', 'deriveKey'], public: [] };

const curveOf = ({ name, namedCurve }: Params) =>
  name.startsWith('EC') ? named(CURVES, namedCurve)[1].curve : (name.toLowerCase() as Curve);
const pointOf = ({ x, y }: Material) => (y ? joined([Uint8Array.of(4), x!, y]) : x!);

function coordinates(point: Bytes): Material {
  const middle = (point.length + 1) / 2;
  return { x: point.slice(1, middle), y: point.slice(middle) };
}

function withPoint(params: Params, d: Bytes): Material {
  return { ...coordinates(native().publicKey(curveOf(params), d)), d };
}

function generate(params: Params): Material {
  const { bits } = named(CURVES, params.namedCurve)[1];
  const d = randomBytes(Math.ceil(bits / 8));
  d[0]! >>= d.length * 8 - bits;
  // Only on P-256 is there a real chance, of 2^-32, that the number is not below the order.
  return d.subarray(0, 4).every((byte) => byte === 255) ? generate(params) : withPoint(params, d);
}

const NIST: Omit<Algorithm, 'usages'> = {
  describe(params, material) {
    const [curve, { d, x, y }] = [curveOf(params), material];
    if (!x || x.length !== y?.length) fail('Data', 'the key needs an x and a y of one length');
    const point = pointOf(material);
    if (!d) native().checkPoint(curve, point);
    else if (native().publicKey(curve, d).join() !== point.join()) {
      fail('Data', 'the private key does not belong to the public key');
    }
    return { namedCurve: params.namedCurve };
  },
  jwk: ({ namedCurve }) => ({ kty: 'EC', crv: String(namedCurve) }),
  generate,
  codec: {
    identifier: ({ namedCurve }) => hex(EC_PUBLIC_KEY + named(CURVES, namedCurve)[1].oid),
    read: (type, content, params) =>
      type === 'public'
        ? coordinates(native().checkPoint(curveOf(params), content))
        : withPoint(params, sequence(content, [INTEGER, OCTETS])[1]),
    write(type, material) {
      if (type === 'public') return pointOf(material);
      const point = encode(0xa1, encode(BITS, ZERO, pointOf(material)));
      return encode(SEQUENCE, integer(Uint8Array.of(1)), encode(OCTETS, material.d!), point);
    },
  },
};

/** The keys of RFC 8410. */
function octetKeys(curve: Curve, oid: string): typeof NIST {
  const pairOf = (d: Bytes): Material => ({ x: native().publicKey(curve, d), d });
  return {
    describe(_, { x, d = x }) {
      return x?.length === 32 && d?.length === 32 ? {} : fail('Data', 'the key must have 32 bytes');
    },
    jwk: ({ name }) => ({ kty: 'OKP', crv: name }),
    generate: () => pairOf(randomBytes(32)),
    codec: {
      identifier: () => hex(oid),
      read: (type, x) => (type === 'public' ? { x } : pairOf(decode(x, [OCTETS])[0])),
      write: (type, { x, d }) => (type === 'public' ? x! : encode(OCTETS, d!)),
    },
  };
}

const agree: Algorithm['derive'] = (params, own, bits) => {
  const { algorithm, material } = CryptoKey.open(params.public);
  if (material.d || JSON.stringify(algorithm) !== JSON.stringify(own.algorithm)) {
    fail('InvalidAccess', '`public` must be a public key of the same algorithm and curve');
  }
  const secret = native().agree(curveOf(algorithm), own.material.d!, pointOf(material));
  if (bits === undefined) return secret;
  if (bits > secret.length * 8) fail('Operation', `the secret has ${secret.length * 8} bits`);
  const cut = secret.slice(0, Math.ceil(bits / 8));
  if (bits % 8) cut[cut.length - 1]! &= 0xff00 >> bits % 8;
  return cut;
};

export function signOnCurve({ algorithm, material }: Key, hash: Hash, data: Bytes): Bytes {
  return native().curveSign(curveOf(algorithm), hash, material.d!, data);
}

export function verifyOnCurve(key: Key, hash: Hash, data: Bytes, signature: Bytes): boolean {
  return native().curveVerify(curveOf(key.algorithm), hash, pointOf(key.material), data, signature);
}

export const ELLIPTIC: Record<string, Algorithm> = {
  ECDSA: {
    ...NIST,
    usages: SIGNING,
    sign: ({ hash }, key, data) => signOnCurve(key, hashOf(hash), data),
    verify: ({ hash }, key, data, signature) => verifyOnCurve(key, hashOf(hash), data, signature),
  },
  ECDH: { ...NIST, usages: AGREEING, derive: agree },
  Ed25519: {
    ...octetKeys('ed25519', '06032b6570'),
    usages: SIGNING,
    sign: (_, key, data) => signOnCurve(key, 'sha512', data),
    verify: (_, key, data, signature) => verifyOnCurve(key, 'sha512', data, signature),
  },
  X25519: { ...octetKeys('x25519', '06032b656e'), usages: AGREEING, derive: agree },
};
