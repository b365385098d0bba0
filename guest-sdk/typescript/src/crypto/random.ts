/** The most that one call of `getRandomValues` fills. */
const BYTES_PER_CALL = 65_536;

/** Fills it from the random stream of the running command or procedure. */
export function fillRandomly<T extends Uint8Array>(bytes: T): T {
  for (let at = 0; at < bytes.length; at += BYTES_PER_CALL) {
    crypto.getRandomValues(bytes.subarray(at, at + BYTES_PER_CALL) as Uint8Array<ArrayBuffer>);
  }
  return bytes;
}

export const randomBytes = (length: number): Uint8Array => fillRandomly(new Uint8Array(length));
