/** What an operator does in a year. Each act is typed as the manual has it, and again if a fault has interrupted it. */
import type { HostName } from "../../support/harness/hosts/hosts.ts";
import type { Machine } from "../../support/harness/hosts/machine.ts";
import { startMysql } from "../../support/harness/hosts/mysql.ts";
import { notYet, until } from "../../support/harness/until.ts";
import type { Dataservice } from "./dataservice.ts";
import { OWN_RULE, SETTINGS } from "./settings.ts";
import { command, Refused, type Scene, type Strike } from "./strike.ts";

const AGAIN = { deadlineMs: 300_000, everyMs: 3_000 };
const KEYRING = "/var/lib/mysql-keyring/keys";

/** Types a line until it succeeds. Returns its output, and that of its first failure. */
async function insist(host: Machine, line: string, input = ""): Promise<{ output: string; failure?: string }> {
  let failure: string | undefined;
  return until(`${host.name}: ${line}`, AGAIN, async () => {
    const { status, output } = await host.run(line, input);
    if (status === 0) return { output, ...(failure && { failure }) };
    failure ??= `${host.name}: ${line}: ${output.trim()}`;
    return notYet(output);
  });
}

function report(...results: { failure?: string }[]): void {
  const failures = results.flatMap(({ failure }) => failure ?? []);
  if (failures.length > 0) throw new Refused(failures.join("\n"));
}

/** `value` is what sessions must read once the line has succeeded. */
async function change({ service, note, now }: Scene, words: string, value: string): Promise<void> {
  note({ kind: "change", atMs: now(), value, isDone: false });
  await command(service.at.mon1, `rex --yes config ${words}`);
  note({ kind: "change", atMs: now(), value, isDone: true });
}

async function setNewValue(scene: Scene, more = ""): Promise<string> {
  const { changing, tuned } = SETTINGS[scene.service.engine];
  const value = String(Number(tuned.changing) + scene.random.whole(1, 800));
  await change(scene, `set ${changing} ${value} ${more}`, value);
  return value;
}

async function mustBeRefused({ at }: Dataservice, words: string, input = ""): Promise<void> {
  const { status } = await at.mon1.run(`rex --yes config ${words}`, input);
  if (status === 0) throw new Refused(`config ${words} was accepted`);
}

/** Gives a bare host its packages, and has it join. */
async function join(service: Dataservice, host: Machine, said: string, keys: string | null = null) {
  await service.prepare(host);
  await service.equip(host);
  if (service.engine === "mysql") await startMysql(host);
  if (keys !== null) await host.type(`systemctl stop mysql; cat > ${KEYRING}; systemctl start mysql`, keys);
  await service.makeOutside(host);
  const joined = await insist(host, service.setupLine, /rex_join_\S+/.exec(said)?.[0]);
  await service.untilOnline(host.name);
  return [joined, await insist(host, service.afterJoinLines)];
}

export const ACTS = {
  "config-set": async (_, scene) => void (await setNewValue(scene)),
  "config-restart": async (_, scene) => {
    // On PostgreSQL it can only rise.
    const value = 121 + Math.floor(scene.now() / 30_000);
    await setNewValue(scene, `${SETTINGS[scene.service.engine].atStart} ${value} --restart`);
  },
  "config-undo": async (_, scene) => {
    const value = await setNewValue(scene);
    await setNewValue(scene);
    await change(scene, "undo", value);
  },
  "config-bad": async (_, { service, random }) => {
    await mustBeRefused(service, `set ${random.pick(SETTINGS[service.engine].bad)}`);
    if (service.engine !== "postgres") return;
    await mustBeRefused(service, "hba -", "host app app all reject\n");
    const rules = `host reports reports 10.${random.whole(1, 76)}.0.0/16 scram-sha-256\n${service.forClients(OWN_RULE)}\n`;
    await command(service.at.mon1, "rex --yes config hba -", rules);
  },
  /** The host is lost for good. Its operator has kept a copy of MySQL's keyring, which its backups need. */
  replace: async (old, { service }) => {
    const keys = service.engine === "mysql" ? await old.type(`cat ${KEYRING}`) : null;
    await old.remove();
    // It is refused until another member is the primary.
    const { output } = await insist(service.at.mon1, `rex --yes member replace ${old.name}`);
    const host = await service.hosts.replace(old.name as HostName);
    report(...(await join(service, host, output, keys)));
  },
  "new-address": async (host, { tellClients }) => {
    await host.moveTo(host.address.replace(/\d+$/, (last) => String((Number(last) + 50) % 200)));
    tellClients();
    report(await insist(host, `rex agent setup --address ${host.address} --apply`));
  },
  rotate: async (_, { service }) =>
    report(await insist(await service.deciding(), `rex --yes rotate${service.isPair ? "" : " --standby keep"}`)),
  /** It joins, is the primary for a moment, and leaves. */
  "fourth-member": async (_, { service, tellClients }) => {
    const said = await service.rex("member add db4 --join");
    const host = await service.addFourth();
    tellClients();
    const results = await join(service, host, said);
    await command(service.at.mon1, "rex switch to db4").catch((error: Error) =>
      results.push({ output: "", failure: error.message }),
    );
    if ((await service.status()).primary === "db4") results.push(await insist(service.at.mon1, "rex switch"));
    results.push(await insist(service.at.mon1, "rex --yes member remove db4"));
    results.push(await insist(host, "rex agent remove --purge --apply"));
    await service.removeFourth();
    report(...results);
  },
} satisfies Record<string, Strike>;
