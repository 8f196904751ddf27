/** A replica's password was given in `primary_conninfo`, and `~/.pgpass` has another. Spec: FOUND-10 */
import { chownSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, expect, test, vi } from "vitest";
import { writeSetting } from "../../../agent/engine/postgres/files/configuration.ts";
import { reload, setLogins } from "./members.ts";
import { mustBeOk, Replicated, STEP_MS, type Node } from "./replicated.ts";
import { server } from "../../support/servers/servers.ts";
import { postgresEngine } from "../../../agent/engine/postgres/driver.ts";

let stage: Replicated;
let primary: Node, replica: Node;
let home: string;

beforeAll(async () => {
  stage = await Replicated.make(server, { count: 2 });
  [primary, replica] = stage.nodes as [Node, Node];
  home = join(stage.directory, "home");
  mkdirSync(home, { mode: 0o755 });
  vi.stubEnv("HOME", home);
  await replica.engine.close();
  const runAs = stage.account && { ...stage.account, home };
  replica.engine = postgresEngine({ ...stage.controlOf(replica).options, runAs });
  mustBeOk(await primary.engine.start(STEP_MS));
  mustBeOk(await primary.engine.promote(2, STEP_MS));
  await stage.sql(primary, "CREATE ROLE replicator LOGIN REPLICATION PASSWORD 'right'; CREATE TABLE kept (n int)");
  const local = ["local all all trust", "host all postgres 127.0.0.1/32 trust"];
  setLogins(primary.member, [...local, "host replication replicator 127.0.0.1/32 md5"]);
  reload(primary.member);
});

afterAll(async () => {
  await stage.remove();
  vi.unstubAllEnvs();
});

function writePgpass(password: string): void {
  const path = join(home, ".pgpass");
  writeFileSync(path, `*:*:*:replicator:${password}\n`, { mode: 0o600 });
  if (stage.account) chownSync(path, stage.account.uid, stage.account.gid);
}

/** The restart ends a stream that has logged in before. */
async function untilStreamsAgain(): Promise<void> {
  await replica.engine.observe();
  mustBeOk(await replica.engine.follow(primary.engine.endpoint, STEP_MS));
  mustBeOk(await replica.engine.restart(STEP_MS));
  await stage.sql(primary, "INSERT INTO kept VALUES (1)");
  await stage.untilSame(primary, replica);
}

test("a replica streams with whichever password its primary accepts: the agent's saved one, or the one in .pgpass", async () => {
  const copy = () => readFileSync(join(replica.member.dataDirectory, "interrex.passwords.conf"), "utf8");
  const value = `host=127.0.0.1 port=${primary.member.port} user=replicator password=right`;
  writeSetting(replica.member.dataDirectory, { name: "primary_conninfo", value });
  writePgpass("stale");
  mustBeOk(await replica.engine.start(STEP_MS));
  await untilStreamsAgain();
  expect(copy()).toContain("right");

  await stage.sql(primary, "ALTER ROLE replicator PASSWORD 'changed'");
  writePgpass("changed");
  await untilStreamsAgain();
  expect(copy()).toContain("changed");
});
