// A table of `Intl`, whose entries come from formatting samples with Node's ICU.

/** The kit replaces the global while a guest runs. */
export const Icu = Intl;

type Columns = (readonly (string | number)[])[];

export function product<T>(columns: (readonly T[])[]): T[][] {
  const extend = (rows: T[][], column: readonly T[]) =>
    rows.flatMap((row) => column.map((value) => [...row, value]));
  return columns.reduce(extend, [[]]);
}

/** Its keys are all combinations of the columns, joined by commas. Entries are nested arrays. */
export function table<T>(columns: () => Columns, read: (locale: string, ...key: never[]) => T) {
  return {
    keys: () => product(columns()).map((row) => row.join()),
    read: (locale: string, key: string) => read(locale, ...(key.split(',') as never[])),
  };
}

export const range = (length: number, first = 0) => Array.from({ length }, (_, i) => first + i);
