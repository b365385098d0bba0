// `node:string_decoder`.

import { StringDecoder as Base } from 'string_decoder/lib/string_decoder.js';

import { viewOf } from '../web/idl.ts';
import { Buffer } from './buffer.ts';

/** The package takes only a `Buffer`. Older packages call this function without `new`. */
export function StringDecoder(this: Base, encoding?: BufferEncoding): void {
  Reflect.apply(Base, this, [encoding]);
  const write = this.write.bind(this);
  this.write = (chunk: unknown) => {
    if (typeof chunk === 'string') return chunk;
    const { buffer, byteOffset, length } = viewOf(chunk);
    return write(Buffer.from(buffer, byteOffset, length));
  };
}

StringDecoder.prototype = Base.prototype;

export default { StringDecoder };
