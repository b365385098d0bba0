// Reads and writes asymmetric keys as JWK, PEM and DER.

import { fromBytes, toBytes, toHex } from '../../binary.ts';
import { CURVES, EC_PUBLIC_KEY, ELLIPTIC } from '../../crypto/curves.ts';
import { BITS, decode, encode, hex, INTEGER, integer, OCTETS } from '../../crypto/der.ts';
import { SEQUENCE, sequence, ZERO } from '../../crypto/der.ts';
import { exportKey, importKey, keyOf, type Chosen } from '../../crypto/formats.ts';
import { CryptoKey, named, type Key, type Material } from '../../crypto/key.ts';
import { RSA } from '../../crypto/rsa.ts';
import { coded } from '../errors.ts';
import { toBuffer, unsupported, type Bytes } from './arguments.ts';

export interface ExportOptions {
  format?: string;
  type?: string;
  cipher?: string;
}

/** The tags of the optional members of a certificate and of SEC 1. */
const [FIRST_OPTION, SECOND_OPTION] = [0xa0, 0xa1];

const PEM = /-----BEGIN ([A-Z ]*(?:KEY|CERTIFICATE))-----([^]*?)-----END \1-----/g;

/** The structure in a PEM block, by its label. */
const STRUCTURES: Record<string, string> = {
  'PRIVATE KEY': 'pkcs8',
  'PUBLIC KEY': 'spki',
  'RSA PRIVATE KEY': 'pkcs1',
  'RSA PUBLIC KEY': 'pkcs1',
  'EC PRIVATE KEY': 'sec1',
  CERTIFICATE: 'certificate',
};

/** The algorithm of `crypto.subtle` whose codec a kind of key uses, by the `crv` of a JWK. */
export function chosenFor(curve = 'RSA'): Chosen {
  if (curve === 'RSA') return [{ name: 'RSA-PSS', hash: 'SHA-256' }, RSA['RSA-PSS']!];
  if (Object.hasOwn(CURVES, curve)) return [{ name: 'ECDSA', namedCurve: curve }, ELLIPTIC.ECDSA!];
  if (/^(Ed|X)25519$/.test(curve)) return [{ name: curve }, ELLIPTIC[curve]!];
  throw otherKind();
}

const otherKind = () =>
  unsupported('this kind of key', 'use RSA, P-256, P-384, P-521, Ed25519 or X25519');

const curveOf = ({ algorithm, material }: Key) =>
  material.n ? undefined : ((algorithm.namedCurve as string | undefined) ?? algorithm.name);

export function kindOf({ algorithm, material }: Key): string {
  if (material.n) return 'rsa';
  return material.y ? 'ec' : algorithm.name.toLowerCase();
}

export function detailsOf({ algorithm, material }: Key): object {
  if (material.y) return { namedCurve: named(CURVES, algorithm.namedCurve)[1].name };
  if (!material.e) return {};
  const publicExponent = BigInt(`0x${toHex(fromBytes(material.e))}`);
  return { modulusLength: algorithm.modulusLength, publicExponent };
}

function imported(chosen: Chosen, format: string, data: unknown, isPrivate: boolean): Key {
  const usages = isPrivate ? chosen[1].usages.private! : [];
  return CryptoKey.open(importKey(chosen, format, data, [true, usages]));
}

/** Unlike `crypto.subtle`, Node ignores what a JWK says about its use. */
export function readJwk(jwk: Record<string, unknown>): Key {
  const plain = { ...jwk, alg: undefined, ext: undefined, key_ops: undefined, use: undefined };
  const chosen = chosenFor(jwk.kty === 'RSA' ? 'RSA' : String(jwk.crv));
  return imported(chosen, 'jwk', plain, jwk.d !== undefined);
}

function chosenBy(identifier: Bytes): Chosen {
  const fits = ([params, { codec }]: Chosen) =>
    codec!.identifier(params).join() === identifier.join();
  const chosen = ['RSA', ...Object.keys(CURVES), 'Ed25519', 'X25519'].map(chosenFor).find(fits);
  if (!chosen) throw otherKind();
  return chosen;
}

function fromCodec(chosen: Chosen, isPrivate: boolean, content: Bytes): Key {
  const [params, { codec }] = chosen;
  return withMaterial(chosen, codec!.read(isPrivate ? 'private' : 'public', content, params));
}

export function withMaterial(chosen: Chosen, material: Material): Key {
  return CryptoKey.open(cryptoKeyOf(chosen, material));
}

const cryptoKeyOf = (chosen: Chosen, material: Material) =>
  keyOf(chosen, material, [true, material.d ? chosen[1].usages.private! : []]);

/** `structure` is a `type` of Node's, or `certificate`. */
export function readDer(structure: unknown, der: Bytes): Key {
  switch (structure) {
    case 'spki':
      return imported(chosenBy(sequence(der, [SEQUENCE])[0]), 'spki', der, false);
    case 'pkcs8':
      return imported(chosenBy(sequence(der, [INTEGER, SEQUENCE])[1]), 'pkcs8', der, true);
    case 'pkcs1':
      // A private key starts with the version 0, and a public one with its modulus.
      return fromCodec(chosenFor(), sequence(der, [INTEGER])[0].length === 1, der);
    case 'sec1': {
      const [, , curve] = sequence(der, [INTEGER, OCTETS, FIRST_OPTION]);
      return fromCodec(chosenBy(Uint8Array.of(...hex(EC_PUBLIC_KEY), ...curve)), true, der);
    }
    case 'certificate': {
      const [signed] = sequence(der, [SEQUENCE]);
      const version = signed[0] === FIRST_OPTION ? [FIRST_OPTION] : [];
      // The key follows the serial number, the algorithm, the issuer, the validity and the subject.
      const fields = decode(signed, [...version, INTEGER, ...Array<number>(5).fill(SEQUENCE)]);
      return readDer('spki', encode(SEQUENCE, fields.at(-1)!));
    }
  }
  throw wrongOption('the type of a key in DER must be pkcs1, pkcs8, sec1 or spki');
}

const wrongOption = (message: string) => coded(new TypeError(message), 'ERR_INVALID_ARG_VALUE');

/** The first key in the text, or the first private one. Undefined if there is none. */
export function findPem(text: string, mustBePrivate: boolean) {
  const blocks = [...text.matchAll(PEM)];
  const [, label, body] = blocks.find(([, one]) => !mustBePrivate || /PRIVATE/.test(one!)) ?? [];
  if (!label) return undefined;
  return (): Key => {
    if (!Object.hasOwn(STRUCTURES, label) || body!.includes('ENCRYPTED')) {
      throw unsupported('encrypted keys or those of OpenSSH', 'convert it with `openssl pkey`');
    }
    return readDer(STRUCTURES[label], toBytes(atob(body!)));
  };
}

function writeDer(key: Key, structure?: string): Bytes {
  const [chosen, { d, n, y }] = [chosenFor(curveOf(key)), key.material];
  const [params, algorithm] = chosen;
  const write = (type: 'private' | 'public') => algorithm.codec!.write(type, key.material);
  if (structure === (d ? 'pkcs8' : 'spki')) {
    return exportKey(algorithm, structure, cryptoKeyOf(chosen, key.material)) as Bytes;
  }
  if (structure === 'pkcs1' && n) return write(d ? 'private' : 'public');
  if (structure === 'sec1' && d && y) {
    const curve = encode(FIRST_OPTION, hex(named(CURVES, params.namedCurve)[1].oid));
    const point = encode(SECOND_OPTION, encode(BITS, ZERO, write('public')));
    return encode(SEQUENCE, integer(Uint8Array.of(1)), encode(OCTETS, d), curve, point);
  }
  throw wrongOption(`this key cannot be exported as the type ${structure}`);
}

export function exportAs(key: Key, { format, type, cipher }: ExportOptions = {}): unknown {
  if (cipher) throw unsupported('encrypted keys', 'export it without a cipher');
  if (format === 'jwk') {
    const chosen = chosenFor(curveOf(key));
    const jwk = exportKey(chosen[1], 'jwk', cryptoKeyOf(chosen, key.material));
    const members = Object.entries(jwk).filter(([name]) => !/^(alg|ext|key_ops)$/.test(name));
    return Object.fromEntries(members);
  }
  if (format === 'der') return toBuffer(writeDer(key, type));
  if (format !== 'pem') throw wrongOption('the format of a key must be pem, der or jwk');
  const lines = btoa(fromBytes(writeDer(key, type))).replace(/.{1,64}/g, '$&\n');
  const prefix = { pkcs1: 'RSA ', sec1: 'EC ' }[type!] ?? '';
  const label = `${prefix}${key.material.d ? 'PRIVATE' : 'PUBLIC'} KEY`;
  return `-----BEGIN ${label}-----\n${lines}-----END ${label}-----\n`;
}
