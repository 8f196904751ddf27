/**
 * Backups of MySQL with encrypted tables, where each member has a keyring of its own.
 * Spec: VERIFY-2
 */
import { expect, test } from "vitest";
import { verifyBackup } from "../../../agent/backup/verify.ts";
import { MYSQL } from "../../support/harness/mysql.ts";
import { KILL, STEP_MS } from "../binlog/pair.ts";
import { sql, withCopies } from "./copies.ts";

const copies = withCopies(MYSQL, "clone", () => [], { hasKeyrings: true });

const verifyOn = ({ config }: typeof copies.source) =>
  verifyBackup(config.server!, { signal: AbortSignal.timeout(STEP_MS), onProgress: () => {} });

const NO_VERDICT = { code: "invalid-configuration", message: expect.stringContaining("the master key of 'db1'") };

test("only the member that made an encrypted backup can verify it, and other members give no verdict", async () => {
  await copies.fill("secret", "ENCRYPTION = 'Y'");
  await copies.backUp();
  await expect(verifyOn(copies.target)).rejects.toMatchObject(NO_VERDICT);
  expect(await verifyOn(copies.source)).toMatchObject({ tables: expect.any(Number) });
});

test("a member without the key gives no verdict on an encrypted backup, even if the restored server starts without that key", async () => {
  await copies.source.engine.fence({ ...KILL, fastMs: STEP_MS, killMs: STEP_MS, deadlineMs: STEP_MS });
  await copies.source.engine.start(STEP_MS);
  expect(await sql(copies.source, "SELECT 1 FROM app.secret LIMIT 1")).toHaveLength(1);
  await copies.backUp();
  await expect(verifyOn(copies.target)).rejects.toMatchObject(NO_VERDICT);
});
