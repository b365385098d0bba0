import { fromBytes, fromText, toBytes, toHex } from '../binary.ts';
import { native } from './native.ts';

/** HMAC with SHA-256, in hexadecimal digits; see `tools/stripe.js`. */
export function textHmac(key: string, data: string): string {
  const encode = (text: string) => toBytes(fromText(text));
  return toHex(fromBytes(native().hmac('sha256', encode(key), encode(data))));
}
