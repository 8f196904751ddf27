/** CRC-32C, the checksum of PostgreSQL's files. Node has it, but `@types/node` does not declare it. */
import zlib from "node:zlib";

/** To continue a checksum, pass that of the preceding bytes as the second argument. */
export const { crc32c } = zlib as typeof zlib & { crc32c: typeof zlib.crc32 };
