/** CRC-32C, the checksum of PostgreSQL's files. */
import castagnoli from "crc-32/crc32c.js";

/** Returns the unsigned checksum of `bytes`. To continue a checksum, pass that of the preceding bytes as `previous`. */
export function crc32c(bytes: Uint8Array, previous = 0): number {
  return castagnoli.buf(bytes, previous) >>> 0;
}
