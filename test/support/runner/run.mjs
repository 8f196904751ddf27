// The entry point of `npm test`. This is plain JavaScript, so that Node 20 and later can run it.
import { fileURLToPath } from "node:url";
import { runSources } from "../../../scripts/node.mjs";

runSources([fileURLToPath(new URL("main.ts", import.meta.url)), ...process.argv.slice(2)]);
