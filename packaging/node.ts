/** The Node that goes into the package. */
import { existsSync, readFileSync, realpathSync, statSync } from "node:fs";
import { join } from "node:path";
import { condaPackagesIn, licencesOf, relocated } from "./conda.ts";
import { EVERYWHERE, librariesOf, processorOf } from "./libraries.ts";
import { runOn, type Processor } from "./processors.ts";
import { CannotPackage, say } from "./run.ts";

const REMEDY = "unpack a supported Linux build from https://nodejs.org/dist/ and name its bin/node with --node";
/** From the program: in the archives of nodejs.org, and in packages made of them. */
const LICENCES = [
  "../../LICENSE",
  "../../share/doc/nodejs/LICENSE",
  "../../share/licenses/nodejs/LICENSE",
  "../../share/doc/nodejs/copyright",
];
const FACTS = `JSON.stringify({
  version: process.versions.node,
  isNewEnough: Number.parseInt(process.versions.node) >= 26,
  outside: JSON.stringify(process.config).match(/NODE_SHARED_BUILTIN_\\w+=[^"]+/g) ?? [],
})`;

export interface PackagedNode {
  path: string;
  version: string;
  processor: Processor;
  /** What it loads from `../lib`, by name. */
  libraries: Map<string, Buffer>;
  licences: { title: string; text: string }[];
}

/** The last day on which this major version gets security fixes, by Node's schedule. From 27 on there is one each year. */
export function endOfLife(major: number): string {
  if (major >= 27) return `${2003 + major}-04-30`;
  return major % 2 === 0 ? `${2016 + major / 2}-04-30` : `${2014 + (major - 1) / 2}-06-01`;
}

const refusal = (named: string, why: string) => new CannotPackage(`the Node ${named} ${why}: ${REMEDY}`);

export function processorOfNode(named: string): Processor {
  if (!existsSync(named)) throw refusal(named, "does not exist");
  const processor = statSync(named).isFile() ? processorOf(named) : undefined;
  if (processor === undefined) throw refusal(named, "is no program for Linux on x64 or arm64");
  return processor;
}

/** Throws `CannotPackage` unless a host needs nothing else for it. It is one file, or in an environment of conda. */
export function nodeAt(named: string, mayBeUnsupported: boolean): PackagedNode {
  const processor = processorOfNode(named);
  const path = realpathSync(named);
  const prefix = join(path, "../..");
  const own = condaPackagesIn(prefix).length > 0 ? join(prefix, "lib") : null;
  const needed = librariesOf(path, own);
  const packed = needed.filter((name) => own !== null && existsSync(join(own, name)));
  const unsupported = (why: string): void => {
    if (!mayBeUnsupported) throw refusal(named, why);
    say(`WARNING: the Node ${named} ${why}. Use these packages only for tests.`);
  };
  const lacks = (files: string[]): void => unsupported(`needs files that a host may lack (${files.join(", ")})`);
  const unusual = needed.filter((name) => !packed.includes(name) && !EVERYWHERE.test(name));
  if (unusual.length > 0) lacks(unusual);

  const { version, isNewEnough, outside } = JSON.parse(runOn(processor, path, ["--print", FACTS])) as {
    version: string;
    isNewEnough: boolean;
    outside: string[];
  };
  if (outside.length > 0) lacks(outside.map((definition) => definition.replace(/.*=/, "")));
  const end = endOfLife(Number.parseInt(version, 10));
  if (new Date().toISOString().slice(0, 10) > end)
    unsupported(`is version ${version}, which has had no security fixes since ${end}`);
  if (!isNewEnough) throw refusal(named, `is version ${version}, and Interrex needs 26 or newer`);

  const libraries = new Map(packed.map((name) => [name, relocated(readFileSync(join(prefix, "lib", name)))]));
  if (own !== null) {
    const licences = licencesOf(prefix, ["bin/node", ...packed.map((name) => `lib/${name}`)]);
    return { path, version, processor, libraries, licences };
  }
  const licence = LICENCES.map((relative) => join(path, relative)).find((each) => existsSync(each));
  if (licence === undefined) throw refusal(named, "has no LICENSE beside it");
  const licences = [{ title: `Node.js ${version}`, text: readFileSync(licence, "utf8").trim() }];
  return { path, version, processor, libraries, licences };
}
