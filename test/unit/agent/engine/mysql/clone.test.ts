/** Where a server writes its copy. No test has AppArmor: the labels are those that the kernel documents. */
import { mkdirSync, mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { defaultScratchParent } from "../../../../../agent/backup/verify.ts";
import { findStagingDirectory } from "../../../../../agent/engine/mysql/clone.ts";

// Spec: PROVISION-1
test("a clone is first written to the mysql-files directory, which AppArmor allows, only if AppArmor confines the server", () => {
  const directory = mkdtempSync(join(tmpdir(), "interrex-detour-"));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  const data = join(directory, "mysql");
  mkdirSync(data);
  const confined = "/usr/sbin/mysqld (enforce)\n";
  expect(findStagingDirectory(data, confined)).toBeNull();
  mkdirSync(`${data}-files`);
  expect(findStagingDirectory(data, confined)).toBe(join(directory, "mysql-files", "interrex.clone"));
  for (const label of ["unconfined\n", "/usr/sbin/mysqld (complain)\n", "docker-default (enforce)\n", ""])
    expect(findStagingDirectory(data, label)).toBeNull();
});

test("backups of MySQL or MariaDB are verified in /var/tmp only if AppArmor confines the server", () => {
  expect(defaultScratchParent("/var/lib/mysql", "mariadbd (enforce)\n")).toBe("/var/tmp");
  expect(defaultScratchParent("/var/lib/mysql", "/usr/sbin/mysqld (enforce)\n")).toBe("/var/tmp");
  expect(defaultScratchParent("/var/lib/mysql", "unconfined\n")).toBe("/var/lib");
});
