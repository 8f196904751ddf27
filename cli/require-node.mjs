// Ends the process on a Node that is too old. It is plain JavaScript, so that such a Node can run it. npm runs it before
// an installation too, which then fails and leaves the installed version working.
import { readFileSync } from "node:fs";

// `engines` names the oldest Node without a known vulnerability. `npm run release` checks that.
const oldest = JSON.parse(readFileSync(new URL("../package.json", import.meta.url), "utf8")).engines.node.slice(2);
const rank = (/** @type {string} */ version) =>
  version.split(".").reduce((sum, part) => sum * 1_000 + Number.parseInt(part, 10), 0);

if (rank(process.versions.node) < rank(oldest)) {
  process.stderr.write(
    `Interrex needs Node ${oldest} or newer; this is Node ${process.versions.node}.\n` +
      "Install that, or use Interrex's .deb or .rpm packages, which contain their own Node.\n",
  );
  process.exit(1);
}
