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

test("an encrypted backup is verified on the member that made it; on another member it is judged neither good nor bad", async () => {
  await copies.fill("secret", "ENCRYPTION = 'Y'");
  await copies.backUp();
  await expect(verifyOn(copies.target)).rejects.toMatchObject(NO_VERDICT);
  expect(await verifyOn(copies.source)).toMatchObject({ tables: expect.any(Number) });
});

test("a member without the key judges an encrypted backup neither good nor bad, even if the restored server starts", async () => {
  await copies.source.engine.fence({ ...KILL, fastMs: STEP_MS, killMs: STEP_MS, deadlineMs: STEP_MS });
  await copies.source.engine.start(STEP_MS);
  expect(await sql(copies.source, "SELECT 1 FROM app.secret LIMIT 1")).toHaveLength(1);
  await copies.backUp();
  await expect(verifyOn(copies.target)).rejects.toMatchObject(NO_VERDICT);
});
