/** Functions that came during the life of Node 20: each is done without, or its absence is refused at the start. */
import { spawnSync } from "node:child_process";
import { fileURLToPath } from "node:url";
import { crc32 } from "node:zlib";
import * as fc from "fast-check";
import { expect, test } from "vitest";
import { crc32WithoutZlib } from "../../../agent/engine/binlog/log/events.ts";
import { replicaServerId, primaryServerId } from "../../../agent/engine/binlog/replication/server-id.ts";

const pathOf = (file: string) => fileURLToPath(new URL(`../../../${file}`, import.meta.url));

function nodeAfter(preparation: string, words: string[]) {
  const first = `data:text/javascript,${encodeURIComponent(preparation)}`;
  return spawnSync(process.execPath, ["--import", first, ...words], { encoding: "utf8" });
}

test.each([["ls"], ["agent", "--config", "agent.toml"]])(
  "rex %s refuses to run on an old Node that lacks AbortSignal.any",
  (...words) => {
    const { status, stderr } = nodeAfter("delete AbortSignal.any", [pathOf("cli/rex.mjs"), ...words]);
    expect(stderr).toBe(`rex needs Node 20.3 or newer; this is Node ${process.versions.node}.\n`);
    expect(status).toBe(1);
  },
);

test("a replica gets the same server id on an old Node that lacks zlib.crc32", () => {
  const remove =
    'import zlib from "node:zlib"; import m from "node:module"; zlib.crc32 = undefined; m.syncBuiltinESMExports()';
  const print = `import { replicaServerId } from "${pathOf("agent/engine/binlog/replication/server-id.ts")}"; console.log(String(replicaServerId(${primaryServerId(2)}, "db1")))`;
  const { stdout } = nodeAfter(remove, ["--input-type=module", "--eval", print]);
  expect(stdout).toBe(`${replicaServerId(primaryServerId(2), "db1")}\n`);
});

test("the fallback CRC32 gives the same result as zlib", () => {
  const isTheSame = (bytes: Uint8Array) => crc32WithoutZlib(bytes) === crc32(bytes);
  expect(fc.check(fc.property(fc.uint8Array({ maxLength: 500 }), isTheSame), { seed: 1 }).counterexample).toBeNull();
});
