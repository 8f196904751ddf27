/** What some tests need beside the database servers, and are skipped without. */
import { existsSync } from "node:fs";
import { isOnPath } from "../../harness/binaries.ts";
import { findConda } from "../../harness/fetch/conda.mjs";

/** A program or a path, and Debian's package. */
const TOOLS = [
  ["/usr/sbin/nft", "nftables"],
  ["chromium", "chromium"],
  ["/usr/sbin/haproxy", "haproxy"],
  ["promtool", "prometheus"],
  ["/usr/lib/postgresql/15/bin/postgres", "postgresql-15"],
  ["/usr/sbin/mariadbd", "mariadb-server-core"],
  ["/usr/bin/systemd-analyze", "systemd"],
] as const;

/** Where Node 24 could not be fetched, an older one runs the tests of real servers, and no others. */
export const isOldNode = Number.parseInt(process.versions.node, 10) < 24;

/** Lines that say how to get what is lacking. */
export function lackingTools(): string[] {
  const packages = TOOLS.filter(([tool]) => !(tool.startsWith("/") ? existsSync(tool) : isOnPath(tool))).map(
    ([, name]) => name,
  );
  return [
    ...(isOldNode ? ["Some tests need Node 24: install it, or micromamba, mamba or conda, which fetches it."] : []),
    ...(packages.length > 0
      ? [`Some tests need Debian's packages: \`sudo apt-get install ${packages.join(" ")}\``]
      : []),
    ...(findConda() === undefined ? ["The tests of the package on each Node need micromamba, mamba or conda."] : []),
    ...(process.getuid?.() === 0 ? [] : ["Some tests need root."]),
  ];
}
