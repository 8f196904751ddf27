/** The processors for which packages are made, and how a program for another one runs on this machine. */
import { existsSync } from "node:fs";
import { CannotPackage, need, run } from "./run.ts";

/** What each one calls it. */
export interface Processor {
  node: string;
  deb: string;
  /** Also the kernel, and qemu. */
  rpm: string;
  workerd: string;
  readelf: string;
}

export const PROCESSORS: Processor[] = [
  {
    node: "x64",
    deb: "amd64",
    rpm: "x86_64",
    workerd: "linux-64",
    readelf: "Advanced Micro Devices X86-64",
  },
  { node: "arm64", deb: "arm64", rpm: "aarch64", workerd: "linux-arm64", readelf: "AArch64" },
];

export function processorNamed(name: string): Processor | undefined {
  return PROCESSORS.find(({ node, deb, rpm }) => [node, deb, rpm].includes(name));
}

export const isNative = (processor: Processor): boolean => processor.node === process.arch;

/** Where Debian's packages for cross-compilers have its C and C++ libraries. */
export const crossRootOf = (processor: Processor): string => `/usr/${processor.rpm}-linux-gnu`;

/** Throws `CannotPackage` unless this machine can run its programs. */
export function needEmulation(processor: Processor): void {
  if (isNative(processor)) return;
  const packages = `qemu-user libc6-${processor.deb}-cross libstdc++6-${processor.deb}-cross libatomic1-${processor.deb}-cross`;
  need(`--arch ${processor.node}`, `qemu-${processor.rpm}`, packages);
  const lacking = ["libc.so.6", "libstdc++.so.6", "libatomic.so.1"]
    .map((name) => `${crossRootOf(processor)}/lib/${name}`)
    .find((path) => !existsSync(path));
  if (lacking !== undefined) throw new CannotPackage(`--arch ${processor.node} needs ${lacking}: install ${packages}`);
}

/** qemu is called by its name, so the kernel need not know it. Its own variable may name other libraries. */
export function runOn(processor: Processor, program: string, words: string[]): string {
  if (isNative(processor)) return run(program, words);
  return run(`qemu-${processor.rpm}`, [
    "-L",
    process.env["QEMU_LD_PREFIX"] ?? crossRootOf(processor),
    program,
    ...words,
  ]);
}
