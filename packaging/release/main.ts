/** `npm run release`. docs/internals/releasing.md has the whole procedure. */
import { resolve } from "node:path";
import { Command, InvalidArgumentError } from "commander";
import { CannotPackage, say } from "../run.ts";
import { MANIFEST } from "../contents.ts";
import { assertNodeIsSecure, NODE_INDEX, readNodeIndex } from "./node-notices.ts";
import { type Options, release } from "./release.ts";

const TYPED_IN = process.env["INIT_CWD"] ?? ".";

function versionOf(text: string): string {
  if (/^v?\d+\.\d+\.\d+$/.test(text)) return text.replace("v", "");
  throw new InvalidArgumentError("Give three numbers, such as 0.4.0.");
}

const program = new Command("npm run release --")
  .description(
    "Commits and tags a version, records its formats, and builds its packages, images, manual and checksums. Publishes nothing.",
  )
  .argument("<version>", "as the first section of CHANGELOG.md names it", versionOf)
  .requiredOption("--key <key>", "the key of GnuPG that signs: its fingerprint or address")
  .requiredOption("--url <address>", "where hosts will find the files")
  .requiredOption("--maintainer <name>", "whom the packages name, as 'NAME <ADDRESS>'")
  .option(
    "--arch <processors>",
    "of the packages: x64, arm64 or x64,arm64. Images are for this machine's",
    process.arch,
  )
  .option("--bases <images>", "the images of Docker Hub on which members are built", (text) => text.split(","), [
    "postgres:17",
    "mariadb:11.8",
    "mysql:8.4",
  ])
  .option("--node <program>", "this version of Node for the other processor of --arch", (path) =>
    resolve(TYPED_IN, path),
  )
  .option("--node-index <place>", "the address or file of Node's list of releases", NODE_INDEX)
  .option("--rehearse", "compress hardly, and leave the checkout without the commits and the tag")
  .parse();

try {
  const [version, options] = [program.processedArgs[0] as string, program.opts<Options & { nodeIndex: string }>()];
  const index = await readNodeIndex(options.nodeIndex);
  assertNodeIsSecure(index, { oldest: MANIFEST.engines.node.slice(2), packed: process.versions.node });
  process.stdout.write(`${release(version, options)}\n`);
  say(
    options.rehearse
      ? "The checkout is unchanged."
      : `Tagged v${version}. To publish it, see docs/internals/releasing.md.`,
  );
} catch (error) {
  if (!(error instanceof CannotPackage)) throw error;
  say(`npm run release: ${error.message}`);
  process.exitCode = 1;
}
