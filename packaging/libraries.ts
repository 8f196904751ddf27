/** The shared libraries that a program needs. */
import { existsSync, readFileSync, realpathSync } from "node:fs";
import { basename, dirname, join } from "node:path";
import { CannotPackage, isInstalled, run } from "./run.ts";

const LOADER = /^ld-linux/;
/** The C and C++ runtimes, which every distribution installs. */
const EVERYWHERE = /^(?:ld-linux.*|lib(?:c|m|dl|rt|pthread|gcc_s|stdc\+\+))\.so\.\d+$/;
/** The host's modules for name resolution load these, and they work only with the `libc.so.6` that they were built with. */
const FOR_NAME_SERVICES = ["libdl.so.2", "libpthread.so.0", "libresolv.so.2", "librt.so.1"];

/** The paths of all that the loader loads for a program, itself included. A library that is missing has only its name. */
function librariesOf(program: string): string[] {
  const found = run("ldd", [program]).matchAll(/^\t(?:\S+ => )?(\/.*) \(0x|^\t(\S+) => not found/gm);
  return [...found].map(([, path, name]) => path ?? name ?? "");
}

/** The names of those that a host may lack. */
export function unusualLibrariesOf(program: string): string[] {
  return librariesOf(program)
    .map((path) => basename(path))
    .filter((name) => !EVERYWHERE.test(name));
}

/** The oldest glibc on which all these programs start, as `2.28`. */
export function oldestGlibcFor(programs: string[]): string {
  const minors = programs.flatMap((program) => {
    // Each library's own needs follow those of the program.
    const [, own = ""] = run("ldd", ["-v", program]).split(/^\t\S.*\/.*:$/m);
    return [...own.matchAll(/\(GLIBC_2\.(\d+)/g)].map(([, minor]) => Number(minor));
  });
  return `2.${Math.max(...minors)}`;
}

export interface Glibc {
  /** By the name in the package. */
  files: Map<string, string>;
  /** Which build this is, where its source is, and its licence. */
  notice: string;
}

/** This machine's glibc, as far as `program` needs it to run where the host's is older. */
export function glibcFor(program: string): Glibc {
  const loaded = librariesOf(program);
  const libc = realpathSync(loaded.find((path) => basename(path) === "libc.so.6") ?? "libc.so.6");
  const paths = [...loaded, ...FOR_NAME_SERVICES.map((name) => join(dirname(libc), name))];
  const files = new Map(paths.map((path) => [LOADER.test(basename(path)) ? "ld.so" : basename(path), path]));
  return { files, notice: glibcNotice() };
}

function glibcNotice(): string {
  const debian = ["/usr/share/doc/libc6/copyright", "/usr/share/common-licenses/LGPL-2.1"];
  const redHat = ["/usr/share/licenses/glibc/LICENSES", "/usr/share/licenses/glibc/COPYING.LIB"];
  const texts = [debian, redHat].find((paths) => paths.every((path) => existsSync(path)));
  if (texts === undefined || !isInstalled(texts === debian ? "dpkg-query" : "rpm"))
    throw new CannotPackage(`glibc's licence is not in ${debian[0]} or ${redHat[0]}: install its documentation`);
  const source =
    texts === debian
      ? run("dpkg-query", ["--show", "--showformat=${source:Package} ${source:Version}\n", "libc6"])
      : run("rpm", ["--query", "--queryformat=%{SOURCERPM}\n", "glibc"]);
  const system = /^PRETTY_NAME="?([^"\n]*)/m.exec(readFileSync("/etc/os-release", "utf8"))?.[1];
  return [
    `Unchanged files of ${system}. Their source is its source package ${source.split("\n")[0]}.`,
    ...texts.map((path) => readFileSync(path, "utf8").trim()),
  ].join("\n\n");
}
