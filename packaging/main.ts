/** `npm run package`: Interrex for hosts without Node and without a network. docs/install/packages.md describes the result. */
import { join, resolve } from "node:path";
import { Command, InvalidArgumentError, Option } from "commander";
import { build, type Options } from "./build.ts";
import { buildableFormats } from "./buildable.ts";
import { NAMES } from "./contents.ts";
import { FORMAT_NAMES } from "./formats.ts";
import { ROOT } from "./npm.ts";
import { processorNamed, PROCESSORS } from "./processors.ts";
import { CannotPackage, say } from "./run.ts";

const someOf =
  (known: readonly string[]) =>
  (text: string): string[] => {
    const named = text.split(",");
    if (named.every((name) => known.includes(name))) return known.filter((name) => named.includes(name));
    throw new InvalidArgumentError(`Give one or more of ${known.join(",")}.`);
  };

function processors(text: string): typeof PROCESSORS {
  const named = new Set(text.split(",").map(processorNamed));
  if (named.has(undefined)) throw new InvalidArgumentError("Give x64, arm64 or x64,arm64.");
  return PROCESSORS.filter((processor) => named.has(processor));
}

/** apt and dnf order these alike. */
function revision(text: string): string {
  if (/^\d+(?:\.\d+)*$/.test(text)) return text;
  throw new InvalidArgumentError("Give a number, or numbers with dots between: 2, or 2.1.");
}

function address(text: string): string {
  if (/^(?:https?:\/\/[^/]|file:\/\/\/)[^\s?#]*$/.test(text)) return text.replace(/\/+$/, "");
  throw new InvalidArgumentError("Give a directory's address that begins with https://, http:// or file:///.");
}

/** npm runs this in the checkout, and a relative path is meant from where it was typed. */
const typedPath = (path: string): string => resolve(process.env["INIT_CWD"] ?? ".", path);

const own = processorNamed(process.arch);
const now = new Date().toISOString().replace(/\..*|\D/g, "");

const program = new Command("npm run package --")
  .description("Makes the packages, and prints their paths. With --key also signed repositories for apt and dnf.")
  .option("--format <formats>", "with commas between (default: all that this machine can build)", someOf(FORMAT_NAMES))
  .option("--only <package>", NAMES.join(" or "), someOf(NAMES), [...NAMES])
  .addOption(
    new Option("--arch <processors>", "x64, arm64 or x64,arm64").argParser(processors).default([own], process.arch),
  )
  .option("--out <directory>", "where they are put", typedPath, join(ROOT, "dist", "packages"))
  .addOption(
    new Option("--revision <number>", "a higher one is an upgrade").argParser(revision).default(now, "the time in UTC"),
  )
  .option("--key <key>", "the key of GnuPG that signs: its fingerprint or address. Red Hat 8 needs an RSA key")
  .option("--url <address>", "where hosts will find the directory of --out (default: its path)", address)
  .option(
    "--node <program>",
    `a Node ${process.versions.node} to pack, once for each processor (default: the one that runs this)`,
    (path, others: string[] | undefined) => [...(others ?? []), typedPath(path)],
  )
  .option("--allow-unsupported-node", "for tests: pack a Node that needs other libraries")
  .option("--maintainer <name>", "whom the packages name", "Interrex <interrex@localhost>")
  .option("--fast", "compress hardly or not at all")
  .option("--json", "print package, format, processor, revision, path and size of each")
  .addHelpText(
    "after",
    "\nExample:\n  npm run package -- --arch x64,arm64 --key packages@example.com --url https://example.com/interrex",
  )
  .parse();

try {
  if (process.platform !== "linux" || own === undefined)
    throw new CannotPackage(`this is ${process.platform} on ${process.arch}: use Linux on x64 or arm64`);
  const options = program.opts<Omit<Options, "format"> & Partial<Pick<Options, "format">> & { json?: true }>();
  const { format, leftOut } = options.format ? { format: options.format, leftOut: [] } : buildableFormats(options);
  const made = build({ ...options, format });
  for (const line of leftOut) say(line);
  process.stdout.write(`${options.json ? JSON.stringify(made) : made.map(({ path }) => path).join("\n")}\n`);
} catch (error) {
  if (!(error instanceof CannotPackage) && !(error instanceof Error && "syscall" in error)) throw error;
  say(`npm run package: ${error.message}`);
  process.exitCode = 1;
}
