/** Files that are taken out of an environment of conda. */
import { existsSync, readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { CannotPackage } from "./run.ts";

interface CondaPackage {
  name: string;
  version: string;
  build: string;
  sha256: string;
  license: string;
  files: string[];
  /** Where conda has unpacked it. Only there are its licences. */
  extracted_package_dir: string;
}

/** None if the directory is no environment. */
export function condaPackagesIn(prefix: string): CondaPackage[] {
  const records = join(prefix, "conda-meta");
  return (existsSync(records) ? readdirSync(records) : [])
    .filter((name) => name.endsWith(".json"))
    .map((name) => JSON.parse(readFileSync(join(records, name), "utf8")) as CondaPackage);
}

/** Of the packages to which these files belong. */
export function licencesOf(prefix: string, files: string[]): { title: string; text: string }[] {
  const owners = condaPackagesIn(prefix).filter((each) => each.files.some((file) => files.includes(file)));
  return owners.map(({ name, version, build, license, extracted_package_dir: unpacked }) => {
    if (!existsSync(unpacked))
      throw new CannotPackage(
        `${unpacked} is gone, and with it the licence of ${name}: delete ${prefix}, and fetch it again`,
      );
    const texts = ["info/licenses", "share/licenses"]
      .map((path) => join(unpacked, path))
      .flatMap((path) => (existsSync(path) ? readdirSync(path, { recursive: true, withFileTypes: true }) : []))
      .filter((entry) => entry.isFile())
      .map((entry) => readFileSync(join(entry.parentPath, entry.name), "utf8").trim());
    return {
      title: `${name === "nodejs" ? "Node.js" : name} ${version} (${license})`,
      text: [`From conda-forge's package ${name}-${version}-${build}, whose recipe names its source.`, ...texts].join(
        "\n\n",
      ),
    };
  });
}

/**
 * conda writes the environment's path into OpenSSL, which loads its configuration and modules from there. On a host that path
 * need not be root's. So it becomes /etc/ssl, as in the builds of nodejs.org, and the package's directory.
 */
export function relocated(library: Buffer): Buffer {
  if (!library.includes("OPENSSLDIR: ")) return library;
  const text = library.toString("latin1");
  const prefix = /OPENSSLDIR: "([^"\0]+)\/ssl"/.exec(text)?.[1];
  if (prefix === undefined)
    throw new CannotPackage("the Node's OpenSSL does not name its directory as conda-forge's does");
  const changed = Buffer.from(library);
  for (let at = text.indexOf(prefix); at >= 0;) {
    const end = text.indexOf("\0", at);
    const moved = text.slice(at, end).replaceAll(`${prefix}/ssl`, "/etc/ssl").replaceAll(prefix, "/usr/lib/interrex");
    // conda leaves zeros after each, up to the length of the path with which it was built.
    changed.fill(0, at, end).write(`${moved}\0`, at, "latin1");
    at = text.indexOf(prefix, end);
  }
  return changed;
}
