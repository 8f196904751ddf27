/** Which servers a host accepts, and how it makes its own server verify them. Spec: TLS-5, TLS-6 */
import { X509Certificate } from "node:crypto";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, expect, test } from "vitest";
import type { ServerKey } from "#shared/domain/messages.ts";
import { issueSelfSigned } from "#shared/x509/issue.ts";
import { KnownKeys } from "../../../../agent/engine/known-keys.ts";
import { primaryConninfo, saveOperatorConninfo } from "../../../../agent/engine/postgres/connection/conninfo.ts";
import { computeServerKey, findRoot, SETUP_CERTIFICATE_NAME } from "../../../../agent/engine/server-key.ts";
import { AUTHORITY, EXPIRED, GOOD } from "../certificates.ts";

const chainOf = (...pems: string[]) => pems.map((pem) => new X509Certificate(pem));
const [OWN, OTHER] = [chainOf(issueSelfSigned(SETUP_CERTIFICATE_NAME)), chainOf(GOOD.cert, AUTHORITY)];
const DB2 = { host: "10.0.0.2", port: 5432 };
const NO_TLS: ServerKey = { hash: null, isFromSetup: false };

let directory: string;
let keys: KnownKeys;
const learn = (key: ServerKey) => keys.learn([{ member: "db2", ...DB2, ...key }]);

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), "interrex-keys-"));
  keys = KnownKeys.of(directory);
  learn(computeServerKey(OWN));
});
afterEach(() => rmSync(directory, { recursive: true }));

test("a server with another key or without TLS is refused, whether its agent answers or not, also after a restart", async () => {
  await keys.guard(DB2).verify(OWN);
  await expect(KnownKeys.of(`${directory}/`).guard(DB2).verify(OTHER)).rejects.toThrow("another certificate");
  keys.ask = async () => computeServerKey(OWN);
  await expect(keys.guard(DB2).verify(OTHER)).rejects.toThrow("another certificate");
  await expect(keys.guard(DB2).verify([])).rejects.toThrow("no certificate");
});

test("a new key that the member's agent confirms is accepted, and the coordinator's older word does not undo that", async () => {
  keys.ask = async () => computeServerKey(OTHER);
  await keys.guard(DB2).verify(OTHER);
  learn(computeServerKey(OWN));
  expect(keys.find(DB2)).toMatchObject(computeServerKey(OTHER));
  await expect(keys.guard(DB2).verify(OWN)).rejects.toThrow("another certificate");
});

test("a member whose agent was rolled back is no longer verified", async () => {
  keys.ask = async () => undefined;
  await keys.guard(DB2).verify(OTHER);
  expect(keys.all).toEqual([]);
});

test("only setup's certificate counts as setup's", () => {
  expect([OWN, OTHER].map((chain) => computeServerKey(chain).isFromSetup)).toEqual([true, false]);
});

test("a replica gets a root only if its server would accept the chain", () => {
  expect(findRoot(OWN, Date.UTC(2200, 0))).toBe(OWN[0]);
  expect(findRoot(OTHER)).toBe(OTHER[1]);
  expect(findRoot(chainOf(GOOD.cert))).toBeNull();
  expect(findRoot(chainOf(EXPIRED.cert, AUTHORITY))).toBeNull();
  expect(findRoot(OTHER, (OTHER[0]?.validToDate.getTime() ?? 0) - 3_600_000)).toBeNull();
});

test("PostgreSQL requires channel binding until the verified server has shown that it cannot give it, and never for good", async () => {
  const identity = {
    dataDirectory: directory,
    replicationUser: "r",
    passwordFile: null,
    applicationName: "db1",
    runAs: null,
    keys,
  };
  const strict = primaryConninfo(DB2, identity);
  expect(strict).toContain("channel_binding=require");
  saveOperatorConninfo(directory, `${strict} sslcompression=0`);
  await keys.guard(DB2).verify(OWN);
  keys.guard(DB2).recordBinding("true", false);
  expect(primaryConninfo(DB2, identity)).not.toContain("channel_binding");
  learn(NO_TLS);
  expect(primaryConninfo(DB2, identity)).not.toContain("channel_binding");
});
