/** The npm packages whose files are packed. */
import { createHash } from "node:crypto";
import { existsSync, mkdirSync, readdirSync, readFileSync, rmSync } from "node:fs";
import { dirname, join } from "node:path";
import { cached, fetchOnce, NotFetched } from "../scripts/fetch/cache.mjs";
import { CannotPackage, run, say } from "./run.ts";

export const ROOT = dirname(import.meta.dirname);

/** Of a file in the checkout. */
export function textOf(path: string): string {
  return readFileSync(join(ROOT, path), "utf8");
}

export function installed(path: string): string {
  const whole = join(ROOT, "node_modules", path);
  if (!existsSync(whole))
    throw new CannotPackage(`node_modules/${path} is missing: run \`npm ci\`, with npm's optional packages`);
  return whole;
}

/** Returns its directory. npm installs only those for this machine's processor: another is fetched as the lockfile names it. */
export function nativePackage(name: string): string {
  if (existsSync(join(ROOT, "node_modules", name))) return installed(name);
  const { packages } = JSON.parse(textOf("package-lock.json")) as {
    packages: Record<string, { version: string; integrity?: string } | undefined>;
  };
  const { version, integrity } = packages[`node_modules/${name}`] ?? {};
  if (integrity === undefined)
    throw new CannotPackage(`package-lock.json has no checksum of ${name}: run \`npm install\``);
  const fetch = (directory: string): void => {
    say(`Fetching ${name}@${version} with npm into ${directory} ...`);
    mkdirSync(directory);
    run("npm", ["pack", "--loglevel=error", "--ignore-scripts", "--pack-destination", directory, `${name}@${version}`]);
    const archive = join(directory, readdirSync(directory)[0] ?? "");
    const found = `sha512-${createHash("sha512").update(readFileSync(archive)).digest("base64")}`;
    if (found !== integrity)
      throw new CannotPackage(`${name}@${version} has the checksum ${found}, and package-lock.json says ${integrity}`);
    run("tar", ["--extract", "--file", archive, "--no-same-owner", "--strip-components=1", "-C", directory]);
    rmSync(archive);
  };
  const entry = `npm-${name.replace(/.*\//, "")}-${version}`;
  try {
    return cached(entry) ?? fetchOnce(entry, fetch);
  } catch (error) {
    throw error instanceof NotFetched ? new CannotPackage(`${name} was not fetched: ${error.message}`) : error;
  }
}
