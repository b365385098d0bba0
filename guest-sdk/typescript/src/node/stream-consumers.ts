// `node:stream/consumers`.

import { Blob, Buffer } from './buffer.ts';

type Source = AsyncIterable<string | Uint8Array>;

export async function blob(source: Source): Promise<Blob> {
  const chunks = [];
  for await (const chunk of source) chunks.push(chunk);
  return new Blob(chunks);
}

export const arrayBuffer = async (source: Source) => (await blob(source)).arrayBuffer();
export const buffer = async (source: Source) => Buffer.from(await arrayBuffer(source));
export const text = async (source: Source) => (await blob(source)).text();
export const json = async (source: Source): Promise<unknown> => JSON.parse(await text(source));

export default { arrayBuffer, blob, buffer, json, text };
