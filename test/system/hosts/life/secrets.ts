/** A router's account, join lines, and the rotation of all secrets after a theft. */
import { expect } from "vitest";
import type { Machine } from "../../../support/harness/hosts/machine.ts";
import type { Company } from "../company.ts";
import { run } from "../examples.ts";
import { installMysqlClients } from "../../../support/harness/hosts/mysql.ts";

const TOKEN = "cat /etc/interrex/token";
const SECRETS = "/var/lib/interrex-coordinator/secrets.json";
const JOIN = "rex agent setup --join --apply";

export async function confineRouter({ at: { app1, mon1 } }: Company): Promise<void> {
  expect(await app1.type("ps -o user= -p $(systemctl show -P MainPID interrex-agent)")).toContain("interrex");
  const score = async (host: Machine, unit: string) =>
    Number(/: ([\d.]+) /.exec(await host.type(`systemd-analyze security ${unit} | tail -1`))?.[1]);
  expect(await score(app1, "interrex-agent")).toBeLessThanOrEqual(await score(mon1, "interrex-coordinator"));
  expect(await app1.type("rex agent --check")).not.toMatch(/^(FAIL|WARN)/m);
}

export async function rotateSecrets(company: Company): Promise<void> {
  const { mon1, app1, db3 } = company.at;
  const { primary } = await company.settled();
  const stolen = primary === db3 ? company.at.db2 : db3;
  const moves = await company.moves();
  // On a host that has joined with it, a line can be typed again. Elsewhere it is void, once the host has replaced its token.
  await company.shows(mon1, "rex events", /token-revoked by=rotation host=app1/);
  expect((await mon1.run(JOIN, company.findJoinLine("app1"))).output).toContain("cannot join");

  if (company.engine === "mysql") await installMysqlClients(company.hosts);
  const isPostgres = company.engine === "postgres";
  const readPassword = isPostgres
    ? `sed -n 's/^.:.:.:interrex://p' ~postgres/.pgpass`
    : "sed -n 's/^password = //p' /etc/interrex/passwords";
  const held = `${TOKEN}; ${readPassword}; grep -o '"key":"[0-9a-f]*' /var/lib/interrex/peers.json | cut -c8-`;
  const before = await stolen.type(held);
  await stolen.type(`${readPassword} > /root/password`);
  await mon1.type(`cp ${SECRETS} /root/old.json; cp /var/lib/interrex-coordinator/ca.pem /root/old.pem`);
  const logIn = isPostgres
    ? `PGPASSWORD=$(cat /root/password) psql -h ${primary.address} -U interrex postgres -c 'SELECT 1'`
    : `MYSQL_PWD=$(cat /root/password) ${company.engine} -h ${primary.address} -u interrex -e 'SELECT 1'`;
  await stolen.type(logIn);

  await company.losesNothing("rotation after a theft", async () => {
    expect(await run(company, "rotate-without", { fill: { app1: stolen.name } })).toContain(
      "The old secrets are refused.",
    );
  });
  expect(await stolen.type(held)).toBe(before);
  expect((await stolen.run(logIn)).output).toMatch(/password/);
  expect((await mon1.run("rex ls --token-file /root/old.json")).output).toContain("no valid token");
  expect((await mon1.run("rex ls --ca-file /root/old.pem")).output).toContain("not trusted");
  const known = await primary.type(held);
  for (const secret of before.trim().split("\n")) expect(known).not.toContain(secret);

  await company.losesNothing("the return of a host that was shut out", async () => {
    const line = await mon1.type(`rex token create agent --host ${stolen.name} --join --expires 1h 2>/dev/null`);
    await stolen.run(JOIN, line);
    await company.settled();
    await company.shows(stolen, `test "$(${readPassword})" != "$(cat /root/password)" && echo new`, /new/);
    expect((await stolen.run(JOIN, line)).output).not.toContain("cannot join");
  });
  await app1.type("systemctl restart interrex-agent");
  await company.losesNothing("a second rotation", () => run(company, "rotate"));
  await company.settled();
  expect(await company.moves()).toEqual(moves);
}
