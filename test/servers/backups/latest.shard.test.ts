/**
 * `backup restore --to latest` on the host of a primary whose agent archives the binary log.
 * Spec: BACKUP-6
 */
import { chmodSync, readdirSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { withSingle } from "./single.ts";

const single = withSingle("mariadb-backup");

test("`restore --to latest` includes a commit made a moment ago", async () => {
  await single.ask("app", "CREATE TABLE orders (n int PRIMARY KEY)");
  await single.rex("backup");
  await single.ask("app", "INSERT INTO orders VALUES (1)");
  await single.restore(["--to", "latest"], async ({ advice }) => {
    expect(await single.ask("app", "SELECT n FROM orders", advice.connect[0])).toEqual(["1"]);
  });
});

test("`restore --to latest` fails while commits do not reach the archive", { timeout: 240_000 }, async () => {
  const archive = join(single.place("backups"), "archive");
  const directory = join(archive, readdirSync(archive)[0]!);
  chmodSync(directory, 0o500);
  onTestFinished(() => chmodSync(directory, 0o700));
  await single.ask("app", "INSERT INTO orders VALUES (2)");
  await expect(single.restore(["--to", "latest"], async () => {})).rejects.toThrow("have not reached the archive");
});
