// `node:util/types`.

type Test = (value: unknown) => boolean;

/** A method of a built-in class throws for any other object, whatever that claims to be. */
function branded(prototype: object, member: string): Test {
  const found = Reflect.getOwnPropertyDescriptor(prototype, member)!;
  const method = (found.get ?? found.value) as () => unknown;
  return (value) => {
    if (typeof value !== 'object' || value === null) return false;
    try {
      Reflect.apply(method, value, []);
      return true;
    } catch {
      return false;
    }
  };
}

const tagged = (...tags: string[]): Test => (value) =>
  tags.includes(Object.prototype.toString.call(value).slice(8, -1));

const typed = (name: string): Test => (value) => ArrayBuffer.isView(value) && tagged(name)(value);

export const isArgumentsObject = tagged('Arguments');
export const isArrayBuffer = branded(ArrayBuffer.prototype, 'byteLength');
export const isSharedArrayBuffer = tagged('SharedArrayBuffer');
export const isAnyArrayBuffer: Test = (value) => isArrayBuffer(value) || isSharedArrayBuffer(value);
export const isArrayBufferView: Test = (value) => ArrayBuffer.isView(value);
export const isAsyncFunction = tagged('AsyncFunction', 'AsyncGeneratorFunction');
export const isCryptoKey = tagged('CryptoKey');
export const isDataView = typed('DataView');
export const isDate = branded(Date.prototype, 'getTime');
export const isGeneratorFunction = tagged('GeneratorFunction', 'AsyncGeneratorFunction');
export const isGeneratorObject = tagged('Generator', 'AsyncGenerator');
export const isKeyObject = tagged('KeyObject');
export const isMap = branded(Map.prototype, 'size');
export const isMapIterator = tagged('Map Iterator');
export const isNativeError = tagged('Error');
export const isPromise = tagged('Promise');
export const isRegExp = branded(RegExp.prototype, 'source');
export const isSet = branded(Set.prototype, 'size');
export const isSetIterator = tagged('Set Iterator');
export const isTypedArray: Test = (value) => ArrayBuffer.isView(value) && !isDataView(value);
export const isWeakMap = branded(WeakMap.prototype, 'has');
export const isWeakSet = branded(WeakSet.prototype, 'has');

export const isBigIntObject = branded(BigInt.prototype, 'valueOf');
export const isBooleanObject = branded(Boolean.prototype, 'valueOf');
export const isNumberObject = branded(Number.prototype, 'valueOf');
export const isStringObject = branded(String.prototype, 'valueOf');
export const isSymbolObject = branded(Symbol.prototype, 'valueOf');

const BOXES = [isBigIntObject, isBooleanObject, isNumberObject, isStringObject, isSymbolObject];

export const isBoxedPrimitive: Test = (value) => BOXES.some((test) => test(value));

export const isBigInt64Array = typed('BigInt64Array');
export const isBigUint64Array = typed('BigUint64Array');
export const isFloat32Array = typed('Float32Array');
export const isFloat64Array = typed('Float64Array');
export const isInt8Array = typed('Int8Array');
export const isInt16Array = typed('Int16Array');
export const isInt32Array = typed('Int32Array');
export const isUint8Array = typed('Uint8Array');
export const isUint8ClampedArray = typed('Uint8ClampedArray');
export const isUint16Array = typed('Uint16Array');
export const isUint32Array = typed('Uint32Array');

export * as default from './util-types.ts';
