/** A client that a generator makes of /openapi.json works with a real dataservice: the description says all that it needs. */
import { execFileSync } from "node:child_process";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { fileURLToPath, pathToFileURL } from "node:url";
import { transformSync } from "esbuild";
import { generateApi } from "swagger-typescript-api";
import { expect } from "vitest";
import type { OperationStatus, Status } from "#shared/protocol/api.ts";
import { DATASERVICE } from "../../support/harness/cluster.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { test } from "../../support/servers/fixtures.ts";

const TSC = fileURLToPath(new URL("../../../node_modules/typescript/bin/tsc", import.meta.url));
const STRICT = ["--ignoreConfig", "--noEmit", "--strict", "--target", "es2024", "--lib", "es2024,dom,dom.iterable"];
const WAIT = { deadlineMs: 30_000, everyMs: 50 };

/** What the test uses of the generated client. */
interface GeneratedClient {
  v1: {
    showDataservice(name: string): Promise<{ data: Status }>;
    commandDataservice(
      name: string,
      command: { command: "switch"; to: string },
      params: { headers: Record<string, string> },
    ): Promise<{ data: { operation: OperationStatus } }>;
    showOperation(name: string, op: number): Promise<{ data: OperationStatus }>;
  };
}

async function generateClient(url: string, token: string): Promise<GeneratedClient> {
  const directory = mkdtempSync(join(tmpdir(), "interrex-generated-"));
  try {
    const { files } = await generateApi({ url: `${url}/openapi.json`, output: false, silent: true });
    const source = files[0]?.fileContent ?? "";
    writeFileSync(join(directory, "client.ts"), source);
    execFileSync(process.execPath, [TSC, ...STRICT, join(directory, "client.ts")], { timeout: 60_000 });
    writeFileSync(join(directory, "client.mjs"), transformSync(source, { loader: "ts" }).code);
    const { Api } = (await import(pathToFileURL(join(directory, "client.mjs")).href)) as {
      Api: new (options: object) => GeneratedClient;
    };
    return new Api({ baseUrl: url, baseApiParams: { headers: { Authorization: `Bearer ${token}` } } });
  } finally {
    rmSync(directory, { recursive: true });
  }
}

test("a generated client moves the primary, and a request that is sent twice runs only once", async ({ stage }) => {
  const cluster = await stage.cluster();
  await cluster.untilOnline();
  const { v1 } = await generateClient(cluster.coordinator.url, await cluster.createToken("operator", "generated"));
  const before = (await v1.showDataservice(DATASERVICE)).data;
  const to = before.primary === "db2" ? "db3" : "db2";
  const send = () => {
    const headers = { "Idempotency-Key": "the-only-switch" };
    return v1.commandDataservice(DATASERVICE, { command: "switch", to }, { headers });
  };
  const [first, again] = [(await send()).data, (await send()).data];
  expect(again).toEqual(first);
  const ended = await until("the end of the switch", WAIT, async () => {
    const { data } = await v1.showOperation(DATASERVICE, first.operation.op);
    return data.state === "running" ? notYet(data.transcript.at(-1) ?? "its first step") : data;
  });
  expect(ended).toMatchObject({ kind: "switch", state: "succeeded", code: "" });
  expect((await v1.showDataservice(DATASERVICE)).data).toMatchObject({ primary: to, epoch: before.epoch + 1 });
});
