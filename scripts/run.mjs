// Runs a program of the sources: `node scripts/run.mjs FILE [ARGUMENT ...]`. Plain JavaScript: any Node from 20 on runs it.
import "./ensure-packages.mjs";
import { runSources } from "./node.mjs";

runSources(process.argv.slice(2));
