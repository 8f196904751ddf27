/** The rehearsal of a major upgrade. */
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { rehearseMain } from "../../../agent/tools/setup/main.ts";
import { fixedPorts } from "../../support/harness/ports.ts";
import { clearDirectory, makeTempdir } from "../../support/harness/tempdir.ts";
import { hasUpgradeVersions, NEW, OLD } from "../../support/harness/upgrade-versions.ts";
import { PlainPostgres } from "./plain-postgres.ts";

const isPossible = process.getuid?.() === 0 && hasUpgradeVersions();

describe.skipIf(!isPossible)(
  "the rehearsal of a major upgrade (skipped without root, and PostgreSQL 15 and 18)",
  { timeout: 240_000 },
  () => {
    const directory = makeTempdir();
    let server: PlainPostgres;
    const rehearsing = (to = NEW.binDirectory, json = false) =>
      server.saying((host) => rehearseMain({ to, dataDirectory: server.data }, json, host));

    beforeAll(async () => {
      const [port = 0] = await fixedPorts(1);
      server = new PlainPostgres(join(directory, "db1"), OLD.binDirectory, port);
      await server.initialise("wal_level = logical", "fsync = off", "shared_preload_libraries = 'pg_stat_statements'");
      await server.start();
      await server.sql(
        "CREATE EXTENSION pg_stat_statements",
        "CREATE ROLE app",
        "CREATE TABLE orders (id serial PRIMARY KEY); ALTER TABLE orders OWNER TO app",
        "SELECT pg_create_logical_replication_slot('to_kafka', 'pgoutput')",
      );
    }, 120_000);

    afterAll(async () => {
      await server.run("pg_ctl", "-D", server.data, "-m", "immediate", "stop");
      await clearDirectory(directory, { files: [], segments: [] });
    });

    test("fails and names both causes: a view that the new version cannot restore, and a setting that it lacks", async () => {
      await server.sql(
        "CREATE VIEW checkpoints AS SELECT checkpoints_timed FROM pg_stat_bgwriter",
        "ALTER SYSTEM SET vacuum_defer_cleanup_age = 1",
      );
      const { status, text } = await rehearsing();
      expect(text).toMatch(
        /would FAIL[^]*database "postgres"[^]*pg_restore: error[^]*checkpoints_timed[^]*"vacuum_defer_cleanup_age"/,
      );
      expect(status).toBe(1);
    });

    test("succeeds once the incompatible view and setting are removed, and names the logical slot that would be lost", async () => {
      await server.sql("DROP VIEW checkpoints", "ALTER SYSTEM RESET vacuum_defer_cleanup_age");
      const started = await server.sql("SELECT pg_postmaster_start_time()");
      const { status, text } = await rehearsing();
      expect(text).toMatch(/has succeeded on a copy[^]*slots vanish[^]*to_kafka \(pgoutput, database postgres\)/);
      expect([status, await server.sql("SELECT pg_postmaster_start_time()")]).toEqual([0, started]);
    });

    test("refuses a version that is not later, or not installed", async () => {
      expect(await rehearsing(OLD.binDirectory)).toMatchObject({
        status: 1,
        text: expect.stringContaining("name a later version"),
      });
      expect(JSON.parse((await rehearsing("99", true)).text)).toMatchObject({ ok: false, code: "not-rehearsed" });
    });
  },
);
