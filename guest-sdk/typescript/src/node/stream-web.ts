// `node:stream/web`.

import { CompressionStream, DecompressionStream } from '../web/compression.ts';
import { streams, TextDecoderStream, TextEncoderStream } from '../web/streams.ts';

export { CompressionStream, DecompressionStream, TextDecoderStream, TextEncoderStream };

export const {
  ByteLengthQueuingStrategy, CountQueuingStrategy, ReadableByteStreamController, ReadableStream,
  ReadableStreamBYOBReader, ReadableStreamBYOBRequest, ReadableStreamDefaultController,
  ReadableStreamDefaultReader, TransformStream, TransformStreamDefaultController, WritableStream,
  WritableStreamDefaultController, WritableStreamDefaultWriter,
} = streams;

export default {
  ...streams,
  ...{ CompressionStream, DecompressionStream, TextDecoderStream, TextEncoderStream },
};
