/** `npm run test:deal` redistributes the test files among the shards, using the recorded times. */
import { writeFileSync } from "node:fs";
import { SHARDS, SHARDS_FILE, buildShards } from "./shards.ts";
import { suites } from "./suites.ts";

const shards = buildShards(suites().rest, SHARDS, []);
const names = shards.map(({ files }) => files.toSorted());
writeFileSync(SHARDS_FILE, `${JSON.stringify(names, null, 2)}\n`);
console.log(`Minutes on two cores: ${shards.map(({ seconds }) => Math.round(seconds / 60)).join(", ")}`);
