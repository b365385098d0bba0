// Makes keys, and converts them from and to the formats raw, JWK, SPKI and PKCS #8.

import { viewOf } from '../web/idl.ts';
import { BITS, encode, INTEGER, integer, OCTETS, SEQUENCE, sequence, ZERO } from './der.ts';
import { CryptoKey, fail, fromBase64Url, toBase64Url } from './key.ts';
import type { Algorithm, Bytes, Material, Params } from './key.ts';

type Jwk = Record<string, unknown>;
export type Chosen = [Params, Algorithm];
export type Rights = [extractable: boolean, usages: string[]];

export const PUBLIC_NUMBERS = ['n', 'e', 'x', 'y'];
const NUMBERS = [...PUBLIC_NUMBERS, 'd', 'p', 'q', 'dp', 'dq', 'qi'];

export function keyOf([params, algorithm]: Chosen, material: Material, rights: Rights): CryptoKey {
  const [{ name }, [extractable, [...usages]]] = [params, rights];
  const half = material.d ? 'private' : 'public';
  const type = algorithm.codec ? half : 'secret';
  const allowed = algorithm.usages[type]!;
  if (usages.some((one) => !allowed.includes(one)) || (type !== 'public' && usages.length === 0)) {
    fail('Syntax', `the usages of a ${type} ${name} key are [${allowed.join(', ')}]`);
  }
  if (extractable && !algorithm.jwk) fail('Syntax', `a ${name} key cannot be extractable`);
  const key = { material, algorithm: { name, ...algorithm.describe(params, material) } };
  return new CryptoKey(key, type, !!extractable, [...new Set(usages)]);
}

function fromJwk(chosen: Chosen, jwk: Jwk, rights: Rights): CryptoKey {
  const [[params, algorithm], [extractable, usages]] = [chosen, rights];
  const kty = algorithm.jwk?.(params).kty ?? fail('NotSupported', 'this key must be raw');
  const names = (algorithm.codec ? NUMBERS : ['k']).filter((name) => typeof jwk[name] === 'string');
  if (jwk.kty !== kty || names.length === 0) fail('Data', `the JWK is not of the type ${kty}`);
  const numbers = names.map((name) => [name, fromBase64Url(jwk[name] as string)] as const);
  const key = keyOf(chosen, Object.fromEntries(numbers), rights);
  const { alg, crv } = algorithm.jwk!(key.algorithm);
  const fits = {
    crv: !crv || jwk.crv === crv,
    alg: !alg || (jwk.alg ?? alg) === alg,
    use: !jwk.use || usages.length === 0 || jwk.use === (algorithm.sign ? 'sig' : 'enc'),
    key_ops: usages.every((one) => (jwk.key_ops as string[] | undefined)?.includes(one) ?? true),
    ext: jwk.ext !== false || !extractable,
  };
  const [wrong] = Object.entries(fits).find(([, isRight]) => !isRight) ?? [];
  return wrong ? fail('Data', `the JWK's member ${wrong} does not allow this use`) : key;
}

function materialOf([params, { codec }]: Chosen, format: string, bytes: Bytes): Material {
  if (format === 'raw' && !params.name.startsWith('RSA')) {
    return codec?.read('public', bytes, params) ?? { k: bytes };
  }
  if (!codec || (format !== 'spki' && format !== 'pkcs8')) {
    fail('NotSupported', `a ${params.name} key has no format ${format}`);
  }
  const [identifier, content] =
    format === 'spki'
      ? sequence(bytes, [SEQUENCE, BITS])
      : sequence(bytes, [INTEGER, SEQUENCE, OCTETS]).slice(1);
  if (identifier!.join() !== codec.identifier(params).join()) {
    fail('Data', 'the key belongs to another algorithm or curve');
  }
  if (format === 'spki') return codec.read('public', content!.subarray(1), params);
  return codec.read('private', content!, params);
}

export function importKey(chosen: Chosen, format: string, data: unknown, rights: Rights) {
  if (format === 'jwk') return fromJwk(chosen, data as Jwk, rights);
  return keyOf(chosen, materialOf(chosen, format, viewOf(data, 'the key').slice()), rights);
}

export function exportKey(algorithm: Algorithm, format: string, key: CryptoKey): Bytes | Jwk {
  const { material, algorithm: params } = CryptoKey.open(key);
  const { type } = key;
  const { codec } = algorithm;
  if (!key.extractable) fail('InvalidAccess', 'the key is not extractable');
  if (format === 'jwk') {
    const jwk: Jwk = { key_ops: [...key.usages], ext: true, ...algorithm.jwk!(params) };
    for (const [name, bytes] of Object.entries(material)) jwk[name] = toBase64Url(bytes);
    return jwk;
  }
  const content = codec?.write(type, material) ?? material.k!;
  if (format === 'raw' && type !== 'private' && !material.n) return content;
  if (!codec || format !== (type === 'public' ? 'spki' : 'pkcs8')) {
    fail('InvalidAccess', `a ${type} ${params.name} key has no format ${format}`);
  }
  const identifier = encode(SEQUENCE, codec.identifier(params));
  if (type === 'public') return encode(SEQUENCE, identifier, encode(BITS, ZERO, content));
  return encode(SEQUENCE, integer(ZERO), identifier, encode(OCTETS, content));
}
