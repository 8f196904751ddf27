/** One build: refuses what it can beforehand, makes everything in a directory of its own, and only then puts it in its place. */
import { createHash } from "node:crypto";
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmdirSync,
  rmSync,
  statSync,
  writeFileSync,
} from "node:fs";
import { basename, join } from "node:path";
import { pathToFileURL } from "node:url";
import { MANIFEST, NAMES, stageCoordinator, stageInterrex, type Name, type Staged } from "./contents.ts";
import { FORMAT_NAMES, FORMATS, type FormatName } from "./formats.ts";
import { adviseDownload, nodeAt, processorOfNode, type PackagedNode } from "./node.ts";
import { ROOT } from "./npm.ts";
import { isNative, needEmulation, PROCESSORS, type Processor } from "./processors.ts";
import { assertSameKey, packagesOf, prepare, REPOSITORIES, type Repository } from "./repositories.ts";
import { CannotPackage, lines, need, run, say } from "./run.ts";
import { Key } from "./signing.ts";

const CHECKSUMS = "SHA256SUMS";

export interface Options {
  format: FormatName[];
  only: Name[];
  arch: Processor[];
  out: string;
  node?: string[];
  allowUnsupportedNode?: true;
  revision: string;
  key?: string;
  url?: string;
  maintainer: string;
  fast?: true;
}

export interface Made {
  package: Name;
  format: string;
  arch: string;
  revision: string;
  path: string;
  bytes: number;
}

/** Throws `CannotPackage`. */
export function build(options: Options): Made[] {
  const { out } = options;
  if (options.url !== undefined && options.key === undefined)
    throw new CannotPackage("--url is the address of the repositories, which are made only with --key");
  const repositories = REPOSITORIES.filter(
    ({ format }) => options.key !== undefined && options.format.includes(format),
  );
  needTools(options, repositories);
  for (const repository of repositories) assertUpgrade(repository, options);
  const nodes = options.only.includes("interrex") ? nodesFor(options) : [];

  process.umask(0o022);
  const isNew = mkdirSync(out, { recursive: true }) !== undefined;
  const scratch = mkdtempSync(join(out, ".unfinished-"));
  try {
    const key = options.key === undefined ? null : keyFor(options.key, repositories, out, scratch);
    const made = stage(options, nodes, scratch).flatMap((each) => pack(each, options, key, scratch));
    const url = options.url ?? pathToFileURL(out).href;
    const replacements = repositories.flatMap((repository) => {
      if (key === null) return [];
      say(`Making the repository for ${repository.name} ...`);
      const added = made.filter(({ format }) => format === repository.format).map(({ path }) => path);
      return prepare(repository, added, { out, scratch, url, key });
    });
    for (const file of buildsIn(out, options)) rmSync(join(out, file));
    for (const each of made) {
      const path = join(out, basename(each.path));
      renameSync(each.path, path);
      each.path = path;
    }
    for (const replace of replacements) replace();
    writeChecksums(out, buildsIn(out, { only: [...NAMES], arch: PROCESSORS, format: [...FORMAT_NAMES] }), key);
    if (key === null)
      say("Nothing is signed, and no repository was made or changed: name your key of GnuPG with --key.");
    else say(`Signed with ${key.fingerprint}.`);
    for (const { name } of repositories)
      say(`The repository ${join(out, name)} is for hosts that find it at ${url}/${name}.`);
    return made;
  } finally {
    rmSync(scratch, { recursive: true, force: true });
    if (isNew && existsSync(out) && readdirSync(out).length === 0) rmdirSync(out);
  }
}

function needTools(options: Options, repositories: Repository[]): void {
  const otherwise = ", or name other formats with --format";
  need("every package", "readelf", "binutils");
  for (const format of options.format) need(format, ...FORMATS[format].tool, otherwise);
  for (const { name, tools } of repositories)
    for (const tool of tools) need(`the repository for ${name}`, ...tool, otherwise);
  for (const processor of options.arch) needEmulation(processor);
}

/** A host takes a build only if it is higher than the one that it has. */
function assertUpgrade(repository: Repository, { out, only, arch, revision }: Options): void {
  const patterns = only.flatMap((name) =>
    arch.map((processor) => FORMATS[repository.format].anyBuild(name, processor)),
  );
  for (const file of packagesOf(repository, out)) {
    const [version, former = ""] = patterns.flatMap((pattern) => pattern.exec(file)?.[1]?.split("-") ?? []);
    if (version === MANIFEST.version && former.localeCompare(revision, "en", { numeric: true }) >= 0)
      throw new CannotPackage(
        `${join(out, repository.name, file)} has the revision ${former}: give a --revision above it, not ${revision}`,
      );
  }
}

function nodesFor({ arch, node = [], allowUnsupportedNode }: Options): PackagedNode[] {
  const named = new Map<Processor, string>();
  for (const path of node) {
    const processor = processorOfNode(path);
    if (!arch.includes(processor))
      throw new CannotPackage(`the Node ${path} is for ${processor.node}: name that in --arch`);
    if (named.has(processor)) throw new CannotPackage(`--node names two programs for ${processor.node}: give one`);
    named.set(processor, path);
  }
  return arch.map((processor) => {
    if (!named.has(processor) && !isNative(processor))
      throw new CannotPackage(`--arch ${processor.node} needs a Node: ${adviseDownload(processor.node)}`);
    return nodeAt(named.get(processor) ?? process.execPath, allowUnsupportedNode === true);
  });
}

function keyFor(named: string, repositories: Repository[], out: string, scratch: string): Key {
  const key = new Key(named, scratch);
  for (const repository of repositories) assertSameKey(repository, out, key);
  if (!key.isRsa && repositories.some(({ format }) => format === "rpm"))
    say(`WARNING: ${key.fingerprint} is not an RSA key. The rpm of Red Hat 8 cannot check its signatures.`);
  return key;
}

function stage({ only, arch, revision }: Options, nodes: PackagedNode[], scratch: string): Staged[] {
  say("Bundling ...");
  run(process.execPath, [join(ROOT, "scripts", "build.mjs")]);
  const prefix = (name: Name, processor: Processor): string => {
    say(`Collecting and starting ${name} for ${processor.node} ...`);
    return join(scratch, `${name}-${processor.node}`);
  };
  return [
    ...nodes.map((node) => stageInterrex(prefix("interrex", node.processor), node, revision)),
    ...(only.includes("interrex-coordinator") ? arch : []).map((each) =>
      stageCoordinator(prefix("interrex-coordinator", each), each),
    ),
  ];
}

function pack(staged: Staged, options: Options, key: Key | null, scratch: string): Made[] {
  const { revision, maintainer } = options;
  return options.format.map((format) => {
    say(`Packing ${staged.name} for ${staged.processor.node} as ${format} ...`);
    const work = mkdtempSync(join(scratch, "work-"));
    const path = FORMATS[format].pack(staged, { work, isFast: options.fast === true, maintainer, revision });
    if (format === "rpm") key?.signRpm(path);
    return { package: staged.name, format, arch: staged.processor.node, revision, path, bytes: statSync(path).size };
  });
}

/** The names of these packages' files. A build replaces them, so that `./interrex_*.deb` names one for each processor. */
function buildsIn(out: string, { only, arch, format }: Pick<Options, "only" | "arch" | "format">): string[] {
  const patterns = format.flatMap((each) =>
    only.flatMap((name) => arch.map((cpu) => FORMATS[each].anyBuild(name, cpu))),
  );
  return readdirSync(out).filter((file) => patterns.some((pattern) => pattern.test(file)));
}

export function writeChecksums(out: string, files: string[], key: Key | null): void {
  rmSync(join(out, `${CHECKSUMS}.asc`), { force: true });
  writeFileSync(join(out, CHECKSUMS), lines(files.map((file) => `${sha256Of(join(out, file))}  ${file}`)));
  key?.signBeside(join(out, CHECKSUMS));
}

function sha256Of(path: string): string {
  return createHash("sha256").update(readFileSync(path)).digest("hex");
}
