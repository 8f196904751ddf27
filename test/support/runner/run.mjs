// The entry of `npm test`. Plain JavaScript: any Node from 20 on runs it.
import { fileURLToPath } from "node:url";
import { runSources } from "../../../scripts/node.mjs";

runSources([fileURLToPath(new URL("main.ts", import.meta.url)), ...process.argv.slice(2)]);
