/** `npm run package`: Interrex for hosts without Node and without a network. docs/install/packages.md describes the result. */
import { mkdirSync, mkdtempSync, renameSync, rmSync, statSync } from "node:fs";
import { basename, join, resolve } from "node:path";
import { Command, InvalidArgumentError } from "commander";
import { NAMES, ROOT, stageCoordinator, stageInterrex } from "./contents.ts";
import { FORMATS } from "./formats.ts";
import { nodeAt } from "./node.ts";
import { CannotPackage, isInstalled, run } from "./run.ts";

interface Options {
  format: string[];
  only: string[];
  out: string;
  node: string;
  maintainer: string;
  fast?: true;
  json?: true;
}

const someOf =
  (known: readonly string[]) =>
  (text: string): string[] => {
    const named = text.split(",");
    if (named.every((name) => known.includes(name))) return named;
    throw new InvalidArgumentError(`Give one or more of ${known.join(",")}.`);
  };

/** npm runs this in the checkout, and a relative path is meant from where it was typed. */
const typedPath = (path: string): string => resolve(process.env["INIT_CWD"] ?? ".", path);

const program = new Command("npm run package --")
  .description("Makes the packages for this machine's processor, and prints their paths.")
  .option("--format <formats>", "with commas between", someOf(Object.keys(FORMATS)), Object.keys(FORMATS))
  .option("--only <package>", NAMES.join(" or "), someOf(NAMES), [...NAMES])
  .option("--out <directory>", "where they are put", typedPath, join(ROOT, "dist", "packages"))
  // The sources may run on another Node than npm does.
  .option("--node <program>", "the Node to pack", typedPath, process.env["npm_node_execpath"] ?? process.execPath)
  .option("--maintainer <name>", "whom the packages name", "Interrex <interrex@localhost>")
  .option("--fast", "compress hardly or not at all")
  .option("--json", "print package, format, path and size of each")
  .parse();

try {
  makeAll(program.opts<Options>());
} catch (error) {
  if (!(error instanceof CannotPackage) && !(error instanceof Error && "syscall" in error)) throw error;
  process.stderr.write(`npm run package: ${error.message}\n`);
  process.exitCode = 1;
}

function makeAll(options: Options): void {
  if (process.platform !== "linux" || !["x64", "arm64"].includes(process.arch))
    throw new CannotPackage(`this is ${process.platform} on ${process.arch}: use Linux on x64 or arm64`);
  const formats = Object.entries(FORMATS).filter(([format]) => options.format.includes(format));
  for (const [format, { tool }] of formats) {
    if (!isInstalled(tool[0]))
      throw new CannotPackage(`${format} needs ${tool[0]}: install ${tool[1]}, or name other formats with --format`);
  }
  const node = options.only.includes("interrex") ? nodeAt(options.node) : null;
  process.stderr.write("Bundling ...\n");
  run(process.execPath, [join(ROOT, "scripts", "build.mjs")]);

  process.umask(0o022);
  mkdirSync(options.out, { recursive: true });
  // A package gets its name only when it is whole.
  const scratch = mkdtempSync(join(options.out, ".unfinished-"));
  try {
    const staged = [
      ...(node ? [stageInterrex(join(scratch, "interrex"), node)] : []),
      ...(options.only.includes("interrex-coordinator") ? [stageCoordinator(join(scratch, "coordinator"))] : []),
    ];
    const made = staged.flatMap((each) =>
      formats.map(([format, { pack }]) => {
        process.stderr.write(`Packing ${each.name} as ${format} ...\n`);
        const work = mkdtempSync(join(scratch, "work-"));
        const file = pack(each, { work, isFast: options.fast === true, maintainer: options.maintainer });
        const path = join(options.out, basename(file));
        renameSync(file, path);
        return { package: each.name, format, path, bytes: statSync(path).size };
      }),
    );
    process.stdout.write(`${options.json ? JSON.stringify(made) : made.map(({ path }) => path).join("\n")}\n`);
  } finally {
    rmSync(scratch, { recursive: true, force: true });
  }
}
