/** The Node that goes into the package. */
import { existsSync, readFileSync, realpathSync } from "node:fs";
import { join } from "node:path";
import { unusualLibrariesOf } from "./libraries.ts";
import { CannotPackage, run } from "./run.ts";

const REMEDY = "unpack a Linux build from https://nodejs.org/dist/ and name its bin/node with --node";
/** From the program: in the archives of nodejs.org, and in packages made of them. */
const LICENCES = ["../../LICENSE", "../../share/doc/nodejs/LICENSE", "../../share/licenses/nodejs/LICENSE"];
const FACTS = `JSON.stringify({
  version: process.versions.node,
  arch: process.arch,
  isNewEnough: Number.parseInt(process.versions.node) >= 20 && typeof AbortSignal.any === "function",
  outside: JSON.stringify(process.config).match(/NODE_SHARED_BUILTIN_\\w+=[^"]+/g) ?? [],
})`;

export interface PackagedNode {
  path: string;
  version: string;
  licence: string;
}

/** Throws `CannotPackage` unless this one file is all that a host needs of it. */
export function nodeAt(named: string): PackagedNode {
  const refusal = (why: string) => new CannotPackage(`the Node ${named} ${why}: ${REMEDY}`);
  if (!existsSync(named)) throw refusal("does not exist");
  const path = realpathSync(named);
  const { version, arch, isNewEnough, outside } = JSON.parse(run(path, ["--print", FACTS])) as {
    version: string;
    arch: string;
    isNewEnough: boolean;
    outside: string[];
  };
  if (!isNewEnough) throw refusal(`is version ${version}, and Interrex needs 20.3 or newer`);
  if (arch !== process.arch) throw refusal(`is for ${arch}, and the installed npm packages are for ${process.arch}`);
  const beside = [...unusualLibrariesOf(path), ...outside.map((definition) => definition.replace(/.*=/, ""))];
  if (beside.length > 0) throw refusal(`needs files that a host may lack (${beside.join(", ")})`);
  const licence = LICENCES.map((relative) => join(path, relative)).find((each) => existsSync(each));
  if (licence === undefined) throw refusal("has no LICENSE beside it");
  return { path, version, licence: readFileSync(licence, "utf8").trim() };
}
