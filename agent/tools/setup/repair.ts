/** Restores what setup has made, after a dump or a configuration tool has changed it. Spec: FOUND-15 */
import { DEFAULT_REPLICATION_USER } from "../../engine/configuration.ts";
import { LOGIN_BLOCK } from "../../engine/replication-login.ts";
import { getBlockLines } from "../../os/file-blocks.ts";
import { type Change, hostPath, readIfExistsForSetup, SetupError } from "../../os/file-changes.ts";
import { readToken } from "./config-files.ts";
import type { ConfigValues } from "./config-text.ts";
import { readState } from "./guards.ts";
import type { Host } from "./host.ts";
import type { AccountLogin, FoundServer, SetupOptions } from "./server.ts";
import { getSoftware } from "./software.ts";
import type { Task } from "./tasks.ts";
import { fetchHostView } from "./trial.ts";
import { chooseNetworks, OFFER_MEMBERS_ONLY } from "./listening.ts";

const user = DEFAULT_REPLICATION_USER;

export async function planRepairs(
  host: Host,
  options: SetupOptions,
  { found, configured }: { found: FoundServer; configured: ConfigValues },
): Promise<{ changes: Change[]; tasks: Task[] }> {
  const [software, table] = [getSoftware(found.server), configured.tables["server"] ?? {}];
  const { role, queryError } = found.facts;
  const isOpen = role !== "down" && queryError === null;
  const isBootstrapped = readState(configured)?.founded === true;
  const changes = (await software.repair?.(host, found, { table })) ?? [];
  const tasks: Task[] = [];
  const serviceTable = (isOpen && isBootstrapped && (await software.repairTable?.(host, found))) || [];
  if (role === "primary") changes.push(...serviceTable);
  else if (serviceTable.length > 0) tasks.push(buildPrimaryTask("The table interrex.service", "the primary"));
  const passwordFile = String(options.passwordFile ?? table["password_file"] ?? "");
  if ((options.replicationUser ?? table["replication_user"]) !== user || passwordFile === "") return { changes, tasks };
  // The checks that follow report a coordinator that cannot be asked.
  const view = await fetchHostView(host, configured, readToken(host, options)).catch((error: unknown) => {
    if (error instanceof SetupError) return null;
    throw error;
  });
  const text = readIfExistsForSetup(hostPath(host, passwordFile));
  const withFile = { ...found, facts: { ...found.facts, passwordFile: text === null ? null : passwordFile } };
  const server = { host: String(table["host"]), port: found.facts.port };
  const stored = software.passwordFor(withFile, { user, given: null, server });
  const given = view?.replicationPassword;
  const original = given === undefined ? stored : software.passwordFor(found, { user, given, server });
  const allow = chooseNetworks(host, options.allow, server.host);
  const planAccount = (password: string, existing?: AccountLogin["existing"]) =>
    isOpen ? software.makeAccount(found, { name: user, password, existing, allow }) : null;
  const isFit = async (password: string) => password !== "" && (await planAccount(password))?.length === 0;
  // The operator's own account may have the same name, but it has neither setup's block nor the coordinator's password.
  const hasBlock = getBlockLines(text ?? "", LOGIN_BLOCK).length > 0;
  if (!hasBlock && !(given !== undefined && (stored === "" ? await isFit(original) : stored === original)))
    return { changes, tasks };
  changes.push(...(await software.repairFiles(host, found, { table, view })));
  const primary = view?.primary ?? "the primary";
  if (options.allow && isOpen && view) {
    const admitted = await software.applyAllow(found, { allow, view });
    if (role === "primary" || !software.hasReplicatedAccess) changes.push(...admitted);
    else if (admitted.length > 0)
      tasks.push({ why: `--allow changes an account, which replicates. So run this command on ${primary}`, lines: [] });
  }
  // An agent of the previous release reports no key, and would admit no new address.
  const mayNarrow = !options.allow && isOpen && !host.container && view?.members.every(({ key }) => key);
  if (mayNarrow && (await software.admitsOthers(host, found))) tasks.push(OFFER_MEMBERS_ONLY);
  const isReset = options.isAccountReset === true;
  // A password that works stays, because it may be the operator's choice, or the other one of a rotation.
  if (given === undefined || (!isReset && stored !== "" && (!isOpen || (await isFit(stored)))))
    return { changes, tasks };
  const password = isReset || stored === "" || (await isFit(original)) ? original : stored;
  if (password === original)
    changes.push(...software.storePassword(host, found, { file: passwordFile, name: user, password }));
  const isPrimary = role === "primary" && view?.primary === view?.host;
  const account = (await planAccount(password, isReset && isPrimary ? "reset" : "keep")) ?? [];
  // The account comes first, because other statements may wait for a replica that needs it.
  if (isPrimary && account.length > 0) return { changes: [...account, ...changes], tasks };
  if (account.length > 0) tasks.push(buildPrimaryTask(`The account ${user}`, primary));
  else if (isOpen && !(await isFit(password))) {
    const why = `The account ${user} has another password than ${passwordFile}. To keep it, write it into that file on every member. To replace it by Interrex's own, run on ${primary}, and then on the other members`;
    tasks.push({ why, lines: ["rex agent setup --reset-account --apply"] });
  }
  return { changes, tasks };
}

function buildPrimaryTask(what: string, primary: string): Task {
  const why = `${what} is missing or changed on this server. It replicates, so on ${primary} run`;
  return { why, lines: ["rex agent setup --apply"] };
}
