// The algorithms on elliptic curves: ECDSA, ECDH, Ed25519 and X25519.

import { ed25519, x25519 } from '@noble/curves/ed25519.js';
import { p256, p384, p521 } from '@noble/curves/nist.js';
import { hexToBytes } from '@noble/curves/utils.js';

import { joined } from '../web/idl.ts';
import { BITS, decode, encode, INTEGER, integer, OCTETS, SEQUENCE, sequence, ZERO } from './der.ts';
import { CryptoKey, fail, hashOf, named, randomBytes } from './key.ts';
import type { Algorithm, Bytes, Key, Material, Params } from './key.ts';

const CURVES = {
  'P-256': { curve: p256, oid: '06082a8648ce3d030107' },
  'P-384': { curve: p384, oid: '06052b81040022' },
  'P-521': { curve: p521, oid: '06052b81040023' },
};
const EC_PUBLIC_KEY = '06072a8648ce3d0201';

// The default tables of multiples would take a whole command budget to build.
for (const { Point } of [p256, p384, p521, ed25519]) Point.BASE.precompute(2);

const SIGNING = { private: ['sign'], public: ['verify'] };
const AGREEING = { private: ['deriveBits', 'deriveKey'], public: [] };

const curveOf = ({ namedCurve }: Params) => named(CURVES, namedCurve)[1].curve;
const pointOf = ({ x, y }: Material) => joined([Uint8Array.of(4), x!, y!]);

function coordinates(point: Bytes): Material {
  const middle = (point.length + 1) / 2;
  return { x: point.slice(1, middle), y: point.slice(middle) };
}

function withPoint(params: Params, d: Bytes): Material {
  return { ...coordinates(curveOf(params).getPublicKey(d, false)), d };
}

const NIST: Omit<Algorithm, 'usages'> = {
  describe(params, material) {
    const { Point, utils } = curveOf(params);
    Point.fromBytes(pointOf(material));
    if (material.d && !utils.isValidSecretKey(material.d)) fail('Data', 'the key is out of range');
    return { namedCurve: params.namedCurve };
  },
  jwk: ({ namedCurve }) => ({ kty: 'EC', crv: String(namedCurve) }),
  generate: (params) => withPoint(params, curveOf(params).utils.randomSecretKey()),
  codec: {
    identifier: ({ namedCurve }) => hexToBytes(EC_PUBLIC_KEY + named(CURVES, namedCurve)[1].oid),
    read: (type, content, params) =>
      type === 'public'
        ? coordinates(curveOf(params).Point.fromBytes(content).toBytes(false))
        : withPoint(params, sequence(content, [INTEGER, OCTETS])[1]),
    write(type, material) {
      if (type === 'public') return pointOf(material);
      const point = encode(0xa1, encode(BITS, ZERO, pointOf(material)));
      return encode(SEQUENCE, integer(Uint8Array.of(1)), encode(OCTETS, material.d!), point);
    },
  },
};

/** The keys of RFC 8410. */
function octetKeys(curve: { getPublicKey(d: Bytes): Bytes }, oid: string): typeof NIST {
  const pairOf = (d: Bytes): Material => ({ x: curve.getPublicKey(d), d });
  return {
    describe(_, { x, d = x }) {
      return x?.length === 32 && d?.length === 32 ? {} : fail('Data', 'the key must have 32 bytes');
    },
    jwk: ({ name }) => ({ kty: 'OKP', crv: name }),
    generate: () => pairOf(randomBytes(32)),
    codec: {
      identifier: () => hexToBytes(oid),
      read: (type, x) => (type === 'public' ? { x } : pairOf(decode(x, [OCTETS])[0])),
      write: (type, { x, d }) => (type === 'public' ? x! : encode(OCTETS, d!)),
    },
  };
}

function agreement(share: (own: Key, other: Material) => Bytes): Algorithm['derive'] {
  return (params, own, bits) => {
    const { algorithm, material } = CryptoKey.open(params.public);
    if (material.d || JSON.stringify(algorithm) !== JSON.stringify(own.algorithm)) {
      fail('InvalidAccess', '`public` must be a public key of the same algorithm and curve');
    }
    const secret = share(own, material);
    if (bits === undefined) return secret;
    if (bits > secret.length * 8) fail('Operation', `the secret has ${secret.length * 8} bits`);
    const cut = secret.slice(0, Math.ceil(bits / 8));
    if (bits % 8) cut[cut.length - 1]! &= 0xff00 >> bits % 8;
    return cut;
  };
}

/** The caller chooses the hash, and both forms of a signature are valid. */
const AS_WEB = { prehash: false, lowS: false };

export const ELLIPTIC: Record<string, Algorithm> = {
  ECDSA: {
    ...NIST,
    usages: SIGNING,
    sign: ({ hash }, { algorithm, material }, data) =>
      curveOf(algorithm).sign(hashOf(hash)(data), material.d!, AS_WEB),
    verify: ({ hash }, { algorithm, material }, data, signature) =>
      signature.length === 2 * material.x!.length &&
      curveOf(algorithm).verify(signature, hashOf(hash)(data), pointOf(material), AS_WEB),
  },
  ECDH: {
    ...NIST,
    usages: AGREEING,
    derive: agreement(({ algorithm, material }, other) =>
      curveOf(algorithm).getSharedSecret(material.d!, pointOf(other)).slice(1),
    ),
  },
  Ed25519: {
    ...octetKeys(ed25519, '06032b6570'),
    usages: SIGNING,
    sign: (_, { material }, data) => ed25519.sign(data, material.d!),
    verify: (_, { material }, data, signature) =>
      signature.length === 64 && ed25519.verify(signature, data, material.x!, { zip215: false }),
  },
  X25519: {
    ...octetKeys(x25519, '06032b656e'),
    usages: AGREEING,
    derive: agreement(({ material }, { x }) => x25519.getSharedSecret(material.d!, x!)),
  },
};
