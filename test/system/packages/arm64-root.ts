/** Debian 13's Node for arm64, with all that it needs. The packages of arm64 run on it under qemu. */
import { mkdirSync, symlinkSync } from "node:fs";
import { join } from "node:path";
import { cached, fetchOnce, runWithProgress } from "../../../scripts/fetch/cache.mjs";

const NAME = "trixie-arm64-nodejs-1";

const DISGUISE = `Object.defineProperty(process.versions, "node", { value: "${process.versions.node}" });
  process.getBuiltinModule("module").enableCompileCache ??= () => {};`;
/** Debian has no Node 26 for arm64 yet. With this environment, its Node 20 gets through the entry point of `rex`. */
export const AS_NODE_26 = { NODE_OPTIONS: `--import=data:text/javascript,${encodeURIComponent(DISGUISE)}` };

/** Returns the directory that holds `usr`. The first call fetches it. */
export function arm64Root(): string {
  const fetch = (directory: string): void => {
    mkdirSync(directory);
    // Nothing of it is run, so the kernel need not know qemu.
    const words = ["--variant=extract", "--architectures=arm64", "--skip=check/qemu", "--include=nodejs"];
    runWithProgress("mmdebstrap", [...words, "trixie", join(directory, "root")]);
    symlinkSync("usr/lib", join(directory, "root/lib"));
  };
  return join(cached(NAME) ?? fetchOnce(NAME, fetch), "root");
}
