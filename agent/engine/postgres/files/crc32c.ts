/** CRC-32C, the checksum of PostgreSQL's files, computed eight bytes at a time. */

/** Castagnoli's polynomial, reflected. */
const POLYNOMIAL = 0x82f63b78;
const [T0, T1, T2, T3, T4, T5, T6, T7] = makeTables();

/** The checksum of `bytes`. With `before`, the checksum of earlier bytes, it covers both. */
export function crc32c(bytes: Uint8Array, before = 0): number {
  const end = bytes.length - (bytes.length % 8);
  let rest = ~before;
  let at = 0;
  for (; at < end; at += 8) {
    const low =
      rest ^ (byte(bytes, at) | (byte(bytes, at + 1) << 8) | (byte(bytes, at + 2) << 16) | (byte(bytes, at + 3) << 24));
    rest =
      entry(T7, low & 0xff) ^
      entry(T6, (low >>> 8) & 0xff) ^
      entry(T5, (low >>> 16) & 0xff) ^
      entry(T4, low >>> 24) ^
      entry(T3, byte(bytes, at + 4)) ^
      entry(T2, byte(bytes, at + 5)) ^
      entry(T1, byte(bytes, at + 6)) ^
      entry(T0, byte(bytes, at + 7));
  }
  for (; at < bytes.length; at += 1) rest = (rest >>> 8) ^ entry(T0, (rest ^ byte(bytes, at)) & 0xff);
  return ~rest >>> 0;
}

function byte(bytes: Uint8Array, at: number): number {
  return bytes[at] as number;
}

function entry(table: Int32Array, index: number): number {
  return table[index] as number;
}

type Tables = [Int32Array, Int32Array, Int32Array, Int32Array, Int32Array, Int32Array, Int32Array, Int32Array];

/** Table n holds the contribution of a byte that n more bytes follow. */
function makeTables(): Tables {
  const tables = Array.from({ length: 8 }, () => new Int32Array(256)) as Tables;
  for (let value = 0; value < 256; value += 1) {
    let rest = value;
    for (let bit = 0; bit < 8; bit += 1) rest = rest & 1 ? (rest >>> 1) ^ POLYNOMIAL : rest >>> 1;
    tables[0][value] = rest;
  }
  for (let value = 0; value < 256; value += 1) {
    let rest = entry(tables[0], value);
    for (const table of tables.slice(1)) {
      rest = (rest >>> 8) ^ entry(tables[0], rest & 0xff);
      table[value] = rest;
    }
  }
  return tables;
}
