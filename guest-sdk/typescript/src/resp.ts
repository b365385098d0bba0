// A reply in RESP3, as the batch interface and procedures return it. It must agree with `toNodes`.

import { fromBytes, fromText, type Binary } from './binary.ts';
import { fieldsOf, OK, Status, Verbatim, type Reply } from './reply.ts';

const header = (length: number) => `$${length}\r\n`;
/** Formatting a number costs more than the rest of a short reply. */
const SHORT_HEADERS = Array.from({ length: 256 }, (_, length) => header(length));

export function toResp(reply: Reply): Binary {
  if (reply === OK) return '+OK\r\n';
  if (typeof reply === 'string') return bulk(fromText(reply));
  if (typeof reply === 'number') {
    return Number.isSafeInteger(reply) ? `:${reply}\r\n` : `,${double(reply)}\r\n`;
  }
  if (reply === undefined || reply === null) return '_\r\n';
  if (typeof reply === 'boolean') return reply ? '#t\r\n' : '#f\r\n';
  if (typeof reply === 'bigint') {
    return `${BigInt.asIntN(64, reply) === reply ? ':' : '('}${reply}\r\n`;
  }
  if (reply instanceof Uint8Array) return bulk(fromBytes(reply));
  if (reply instanceof Status) return `+${fromText(reply.line)}\r\n`;
  if (Array.isArray(reply)) return `*${reply.length}\r\n${Array.from(reply, toResp).join('')}`;
  if (reply instanceof Verbatim) return `=${bulk(`txt:${fromText(reply.text)}`).slice(1)}`;
  const fields = fieldsOf(reply).map(([name, value]) => toResp(name) + toResp(value));
  return `%${fields.length}\r\n${fields.join('')}`;
}

function bulk(bytes: Binary): Binary {
  return (SHORT_HEADERS[bytes.length] ?? header(bytes.length)) + bytes + '\r\n';
}

function double(number: number): string {
  return `${number}`.replace('Infinity', 'inf').replace('NaN', 'nan');
}
