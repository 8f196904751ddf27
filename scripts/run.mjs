// Installs the packages if necessary, and runs a program of the sources: `node scripts/run.mjs FILE [ARGUMENT ...]`.
import "./ensure-packages.mjs";
import { resolve } from "node:path";
import { pathToFileURL } from "node:url";

const program = resolve(process.argv[2]);
process.argv.splice(1, 2, program);
await import(pathToFileURL(program).href);
