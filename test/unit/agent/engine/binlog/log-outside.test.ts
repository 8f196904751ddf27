/** The binary log of a server that is rebuilt, where it is located outside the data directory. */
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { ExternalBinlog } from "../../../../../agent/engine/binlog/rebuild/outside.ts";
import { updateMetadata } from "../../../../../agent/engine/binlog/server/metadata.ts";

function makeLog() {
  const home = mkdtempSync(join(tmpdir(), "interrex-log-"));
  onTestFinished(() => rmSync(home, { recursive: true }));
  const [data, logs, kept] = ["data", "logs", "kept"].map((name) => join(home, name)) as [string, string, string];
  for (const folder of [data, logs]) mkdirSync(folder);
  const index = join(logs, "binlog.index");
  const files = ["binlog.000001", "binlog.000002"].map((name) => join(logs, name));
  writeFileSync(index, `${files.join("\n")}\n`);
  for (const file of files) writeFileSync(file, file);
  updateMetadata(data, { logIndex: index });
  return { home, data, kept, index, files };
}

test("a binary log outside the data directory is put back if the rebuild fails", async () => {
  const { home, data, kept, index, files } = makeLog();
  const log = await ExternalBinlog.save(data, kept);
  for (const file of files) rmSync(file);
  writeFileSync(files[0] ?? "", "the copy's");
  writeFileSync(index, `${files[0]}\n`);
  await log?.restore();
  expect(files.map((file) => readFileSync(file, "utf8"))).toEqual(files);
  expect(readFileSync(index, "utf8")).toBe(`${files.join("\n")}\n`);
  expect(readdirSync(home)).toEqual(["data", "logs"]);
});

test("log files or an index that were deleted by hand do not prevent a rebuild", async () => {
  const { data, kept, index, files } = makeLog();
  rmSync(files[0] ?? "");
  const log = await ExternalBinlog.save(data, kept);
  expect(readdirSync(kept)).toEqual(["binlog.000002"]);
  await log?.clear();
  expect(readFileSync(index, "utf8")).toBe("");
  rmSync(index);
  expect(await ExternalBinlog.save(data, kept)).toBeNull();
});
