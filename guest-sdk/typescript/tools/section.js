// Encodes a custom section of a component.

/** Bytes after their length in LEB128. */
function counted(bytes) {
  const length = [];
  let rest = bytes.length;
  for (; rest > 127; rest >>>= 7) length.push((rest & 127) | 128);
  return Buffer.concat([Buffer.of(...length, rest), bytes]);
}

export function customSection(name, bytes) {
  const content = Buffer.concat([counted(Buffer.from(name)), bytes]);
  return Buffer.concat([Buffer.of(0), counted(content)]);
}
