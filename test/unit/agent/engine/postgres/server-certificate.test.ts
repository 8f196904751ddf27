/** An agent reports when the certificate of its server ends. */
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, expect, test } from "vitest";
import { ServerCertificate } from "../../../../../agent/engine/postgres/probe/server-certificate.ts";
import { EXPIRED, GOOD } from "../../certificates.ts";

let directory: string;
beforeEach(() => (directory = mkdtempSync(join(tmpdir(), "certificate-"))));
afterEach(() => rmSync(directory, { recursive: true }));

test("an expiring certificate is reported only if ssl is on and the file is readable", () => {
  writeFileSync(join(directory, "server.crt"), EXPIRED.cert);
  writeFileSync(join(directory, "good.crt"), GOOD.cert);
  const certificate = new ServerCertificate(directory);
  const told = (ssl: string, file: string) => certificate.checkExpiry({ ssl, ssl_cert_file: file })?.code;
  expect(told("on", "server.crt")).toBe("certificate-ends");
  expect(told("off", "server.crt")).toBeUndefined();
  expect(told("on", join(directory, "good.crt"))).toBeUndefined();
  expect(told("on", "missing.crt")).toBeUndefined();
});
