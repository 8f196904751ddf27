/** The Node that goes into the package: the one that runs the build and the tests, or the same version for another processor. */
import { existsSync, readFileSync, realpathSync, statSync } from "node:fs";
import { join } from "node:path";
import { HOST_LIBRARIES, librariesOf, processorOf } from "./libraries.ts";
import { runOn, type Processor } from "./processors.ts";
import { CannotPackage, say } from "./run.ts";

const VERSION = process.versions.node;
/** From the program: in the archives of nodejs.org, and in packages made of them. */
const LICENCES = ["../../LICENSE", "../../share/doc/nodejs/LICENSE", "../../share/licenses/nodejs/LICENSE"];
const LINKED_LICENCE = `Copyright Node.js contributors. Its licence (MIT), and those of the libraries in it:
https://github.com/nodejs/node/blob/v${VERSION}/LICENSE`;

export interface PackagedNode {
  path: string;
  processor: Processor;
  licence: string;
}

export function adviseDownload(processor = process.arch as string): string {
  return `unpack https://nodejs.org/dist/v${VERSION}/node-v${VERSION}-linux-${processor}.tar.xz, and name its bin/node with --node`;
}

export function processorOfNode(named: string): Processor {
  const processor = existsSync(named) && statSync(named).isFile() ? processorOf(named) : undefined;
  if (processor === undefined)
    throw new CannotPackage(`the Node ${named} is no program for Linux on x64 or arm64: ${adviseDownload()}`);
  return processor;
}

/** Throws `CannotPackage` unless it has the tested version, and needs only what the packages depend on. */
export function nodeAt(named: string, mayBeUnsupported: boolean): PackagedNode {
  const [processor, path] = [processorOfNode(named), realpathSync(named)];
  const refuse = (why: string) => new CannotPackage(`the Node ${named} ${why}: ${adviseDownload(processor.node)}`);
  const unusual = librariesOf(path, null).filter((name) => !HOST_LIBRARIES.test(name));
  const lacks = `needs files that a host may lack (${unusual.join(", ")})`;
  if (unusual.length > 0 && !mayBeUnsupported) throw refuse(lacks);
  if (unusual.length > 0) say(`WARNING: the Node ${named} ${lacks}. Use these packages only for tests.`);
  const version = runOn(processor, path, ["--print", "process.versions.node"]).trim();
  if (version !== VERSION) throw refuse(`is version ${version}, but this build runs on ${VERSION}`);
  const file = LICENCES.map((relative) => join(path, relative)).find((each) => existsSync(each));
  return { path, processor, licence: file === undefined ? LINKED_LICENCE : readFileSync(file, "utf8").trim() };
}
