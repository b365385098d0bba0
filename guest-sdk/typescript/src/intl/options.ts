// What the classes of `Intl` share: checks of their options, and results in parts.

export type Options = Readonly<Record<string, unknown>>;

export interface Part {
  type: string;
  value: string;
}

export const WIDTHS = ['long', 'short', 'narrow'] as const;

export const textOf = (parts: Part[]) => parts.map(({ value }) => value).join('');

export function choice<const T>(options: Options, name: string, values: readonly T[]) {
  const value = options[name] as T | undefined;
  if (value === undefined || values.includes(value)) return value;
  throw new RangeError(`the option ${name} must be ${values.join(' or ')}, not ${String(value)}`);
}

export function count(options: Options, name: string, least: number, most: number) {
  if (options[name] === undefined) return undefined;
  const value = Number(options[name]);
  if (value >= least && value <= most) return Math.floor(value);
  throw new RangeError(`the option ${name} must be from ${least} to ${most}`);
}

export function lacking(what: string): never {
  throw new RangeError(`a guest's Intl does not support ${what}`);
}

export function withoutUndefined(options: object): Options {
  return Object.fromEntries(Object.entries(options).filter(([, value]) => value !== undefined));
}
