/** What the ELF headers of programs and libraries say: their processor, and the libraries that they need. */
import { closeSync, existsSync, openSync, readdirSync, readFileSync, readSync, realpathSync } from "node:fs";
import { dirname, join, relative } from "node:path";
import { crossRootOf, isNative, PROCESSORS, type Processor } from "./processors.ts";
import { CannotPackage, isInstalled, run } from "./run.ts";

const LOADER = /^ld-linux/;
/** The C and C++ runtimes, on which the packages depend. */
export const HOST_LIBRARIES = /^(?:ld-linux.*|lib(?:c|m|dl|rt|util|pthread|gcc_s|stdc\+\+|atomic))\.so\.\d+$/;
/** The host's modules for name resolution load these, and they work only with the `libc.so.6` that they were built with. */
const FOR_NAME_SERVICES = ["libdl.so.2", "libpthread.so.0", "libresolv.so.2", "librt.so.1"];

function isElf(path: string): boolean {
  const [file, head] = [openSync(path, "r"), Buffer.alloc(4)];
  try {
    readSync(file, head);
  } finally {
    closeSync(file);
  }
  return head.toString("latin1") === "\x7fELF";
}

function elfFilesIn(directory: string): string[] {
  return readdirSync(directory, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map((entry) => join(entry.parentPath, entry.name))
    .filter(isElf);
}

/** Undefined for any other file. */
export function processorOf(path: string): Processor | undefined {
  const machine = isElf(path) ? /Machine: +(.*)/.exec(run("readelf", ["--file-header", path]))?.[1] : undefined;
  return PROCESSORS.find(({ readelf }) => readelf === machine);
}

/** Throws `CannotPackage` if a program or library in the directory is for another processor. */
export function assertOnlyFor(directory: string, processor: Processor): void {
  const foreign = elfFilesIn(directory).find((path) => processorOf(path) !== processor);
  if (foreign !== undefined) throw new CannotPackage(`${relative(directory, foreign)} is not for ${processor.node}`);
}

/** The names of the libraries that the program needs, and of those that they need as far as they are in `directory`. */
export function librariesOf(program: string, directory: string | null): string[] {
  const namedBy = (path: string): string[] =>
    [...run("readelf", ["--dynamic", path]).matchAll(/\(NEEDED\).*\[(.*)\]/g)].map(([, name = ""]) => name);
  const names = new Set(namedBy(program));
  for (const name of names) {
    if (directory !== null && existsSync(join(directory, name)))
      for (const next of namedBy(join(directory, name))) names.add(next);
  }
  return [...names];
}

/** The oldest glibc on which all programs in the directory start, as `2.28`. */
export function oldestGlibcIn(directory: string): string {
  const needs = run("readelf", ["--version-info", ...elfFilesIn(directory)]).matchAll(/ Name: GLIBC_2\.(\d+)/g);
  return `2.${Math.max(...[...needs].map(([, minor]) => Number(minor)))}`;
}

export interface Glibc {
  /** By the name in the package. */
  files: Map<string, string>;
  /** Which build this is, where its source is, and its licence. */
  notice: string;
}

/** This machine's glibc for the processor, as far as `program` needs it to run where the host's is older. */
export function glibcFor(program: string, processor: Processor): Glibc {
  const directory = isNative(processor) ? ownGlibc() : join(crossRootOf(processor), "lib");
  const names = [...librariesOf(program, directory), ...FOR_NAME_SERVICES];
  const files = new Map(names.map((name) => [LOADER.test(name) ? "ld.so" : name, join(directory, name)]));
  return { files, notice: glibcNotice(processor) };
}

function ownGlibc(): string {
  return dirname(realpathSync(/libc\.so\.6 => (\S+)/.exec(run("ldd", ["/bin/sh"]))?.[1] ?? "libc.so.6"));
}

function glibcNotice(processor: Processor): string {
  const deb = isNative(processor) ? "libc6" : `libc6-${processor.deb}-cross`;
  const debian = [`/usr/share/doc/${deb}/copyright`, "/usr/share/common-licenses/LGPL-2.1"];
  const redHat = ["/usr/share/licenses/glibc/LICENSES", "/usr/share/licenses/glibc/COPYING.LIB"];
  const texts = [debian, redHat].find((paths) => paths.every((path) => existsSync(path)));
  if (texts === undefined || !isInstalled(texts === debian ? "dpkg-query" : "rpm"))
    throw new CannotPackage(`glibc's licence is not in ${debian[0]} or ${redHat[0]}: install its documentation`);
  const source =
    texts === debian
      ? run("dpkg-query", ["--show", "--showformat=${source:Package} ${source:Version} ${Built-Using}\n", deb])
      : run("rpm", ["--query", "--queryformat=%{SOURCERPM}\n", "glibc"]);
  const system = /^PRETTY_NAME="?([^"\n]*)/m.exec(readFileSync("/etc/os-release", "utf8"))?.[1];
  return [
    `Unchanged files of ${system}. Their source is its source package ${source.split("\n")[0]?.trim()}.`,
    ...texts.map((path) => readFileSync(path, "utf8").trim()),
  ].join("\n\n");
}
