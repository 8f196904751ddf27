import { joinWithAnd } from "#shared/domain/problems/declare.ts";
import { DATASERVICE_SECRETS, type DataserviceSecret } from "#shared/domain/secrets.ts";
import { Failure, failure } from "../failure.ts";
import { confirmExpert } from "../submit.ts";
import { waitForConfirmations } from "../rotation/confirmation.ts";
import { Coordinators, type CoordinatorInfo } from "../rotation/coordinators.ts";
import { findFileContaining, rotateAdminToken, rotateCa } from "../rotation/own-secrets.ts";
import { assertCanShutOut, removeOtherCoordinator, revokeHostTokens } from "../rotation/shut-out.ts";
import { requireService, type Session, writeJson } from "../session.ts";
import { type CommandCall, type CommandSpec, COMMAND_DEFAULTS } from "./command.ts";
import { optionText, parseName } from "./operands.ts";

/**
 * The secrets, in the order in which they are rotated. Anyone who holds a secret of this list could learn those that
 * follow it.
 */
const SECRETS = ["admin-token", "ca", ...DATASERVICE_SECRETS] as const;
type Secret = (typeof SECRETS)[number];

const SUCCESS_MESSAGES: Record<DataserviceSecret, string> = {
  tokens: "Every agent has a new token.",
  "peer-key": "The agents have a new peer key.",
  replication: "The replicas' login has a new password, and its earlier sessions are terminated.",
  "connector-ca": "The connectors have certificates of the new CA. Give clients what `rex router ca` prints now.",
};

export const ROTATE: CommandSpec = {
  ...COMMAND_DEFAULTS,
  name: "rotate",
  operands: "[SECRET...]",
  summary: "replace every secret, or the named ones, while clients write",
  details: [
    "admin-token   the administrator's token, on the coordinator and its standby",
    "ca            the coordinator's own CA. This and admin-token need root on the coordinator's host",
    "tokens        those of the agents, also on routers. Join lines that were not used become void",
    "peer-key      the key with which agents speak to each other",
    "replication   the password of the login that setup has made for replicas",
    "connector-ca  the CA of the connectors' certificates. Only if it is named: clients must get the new one first",
    "Every host that has a token gets the new secrets, so name a stolen one by --without.",
    "An old secret is valid until all hosts have the new one. After an interruption, run the command again.",
  ],
  example: "rotate --without db3",
  options: [
    { flags: "--without <hosts>", summary: "shut these stolen or lost hosts out first; comma-separated" },
    { flags: "--standby <keep|remove>", summary: "whether the standby coordinator may get the new secrets" },
    { flags: "--clients-ready", summary: "with connector-ca: all clients that verify have the next CA" },
  ],
  isExpert: true,
  complete: (before) => SECRETS.filter((secret) => !before.includes(secret)),
  run: rotate,
};

interface RotationOutcome {
  rotated: Secret[];
  /** The secrets that were not rotated, each with what to do about it. */
  left: { secret: string; remedy: string }[];
}

interface RotationContext {
  session: Session;
  coordinators: Coordinators;
  service: string;
  outcome: RotationOutcome;
  print: (sentence: string) => void;
}

async function rotate(call: CommandCall, session: Session): Promise<void> {
  const isAll = call.operands.length === 0;
  const secrets = isAll ? SECRETS.filter((secret) => secret !== "connector-ca") : call.operands.map(parseSecret);
  const hosts = (optionText(call, "without")?.split(",") ?? []).map((host) => parseName(host.trim(), "--without"));
  const standby = optionText(call, "standby");
  const isReady = call.options["clientsReady"] === true;
  if (standby !== undefined && !["keep", "remove"].includes(standby))
    throw failure("usage", `--standby is '${standby}'`, "give keep or remove");
  if (isReady && !secrets.includes("connector-ca"))
    throw failure("usage", "--clients-ready belongs to `rotate connector-ca`", "name that, or leave it out");
  const [service, coordinators] = [requireService(session), new Coordinators(session)];
  const print = (sentence: string): void => (session.json ? undefined : session.screen.write(`${sentence}\n`));
  const context: RotationContext = { session, coordinators, service, outcome: { rotated: [], left: [] }, print };
  await coordinators.rotation(service);
  await assertCanShutOut(coordinators, { service, hosts, standby });
  await confirmExpert(session, "rotate");
  for (const url of standby === "remove" ? await removeOtherCoordinator(session) : [])
    print(`${url} is no longer the standby.`);
  await revokeHostTokens(coordinators, service, hosts);
  for (const host of hosts)
    print(`${host} is shut out. \`rex token create agent --host ${host} --join\` lets it join again.`);
  await rotateCoordinatorSecrets(context, secrets, isAll);
  await rotateHostSecrets(context, secrets, isReady);
  if (isAll) await recordRemainingSecrets(context, hosts.length > 0 || standby === "remove");
  report(context, hosts);
}

function parseSecret(word: string): Secret {
  const secret = SECRETS.find((each) => each === word.toLowerCase());
  if (secret) return secret;
  throw failure(
    "usage",
    `'${word}' is not a known secret`,
    `give some of ${SECRETS.join(", ")}. Hosts are named by --without`,
  );
}

/**
 * Rotates the administrator's token and the coordinator's CA. If this console cannot change one of them, a plain
 * `rotate` skips and reports it. If the operator named that secret, the command fails instead.
 */
async function rotateCoordinatorSecrets(context: RotationContext, secrets: Secret[], isAll: boolean): Promise<void> {
  const { session, coordinators, outcome, print } = context;
  const own = (["admin-token", "ca"] as const).filter((secret) => secrets.includes(secret));
  if (own.length === 0) return;
  const skip = (secret: Secret, remedy: string): void => {
    if (!isAll) throw failure("operation-failed", `${secret} cannot be rotated here`, remedy);
    outcome.left.push({ secret, remedy });
  };
  const all = await coordinators.all().catch((error: unknown): CoordinatorInfo[] => {
    if (!(error instanceof Failure)) throw error;
    const { code, detail, retryable } = error.parts;
    if (code === "not-supported") skip(own[0] ?? "ca", detail);
    else if (code === "forbidden") for (const secret of own) skip(secret, runOnCoordinatorRemedy(secret));
    else if (!retryable) throw error;
    else
      throw new Failure({
        ...error.parts,
        remedy: "start it. If it is a standby that is lost, add `--standby remove`",
      });
    return [];
  });
  if (all.length === 0) return;
  if (own.includes("admin-token")) {
    const files = all.map(({ tokenFile }) => tokenFile);
    const file = findFileContaining(coordinators.token, files);
    if (files.includes(null)) skip("admin-token", "REX_ADMIN_TOKEN gives it: change that, and restart the coordinator");
    else if (file === undefined) skip("admin-token", runOnCoordinatorRemedy("admin-token"));
    else {
      await rotateAdminToken(coordinators, all);
      outcome.rotated.push("admin-token");
      print(`The administrator has a new token, in ${file}.`);
    }
  }
  if (!own.includes("ca")) return;
  const signing = all.filter(({ caFile }) => caFile !== null);
  const [file] = signing.flatMap(({ ca, caFile }) => findFileContaining(ca, [caFile]) ?? []);
  if (signing.length === 0)
    return skip("ca", "the coordinator has no CA of its own. Replace your own certificate yourself");
  if (file === undefined) return skip("ca", runOnCoordinatorRemedy("ca"));
  await rotateCa(session, coordinators, signing);
  outcome.rotated.push("ca");
  print(
    `The coordinator has a new CA, and the agents trust no other. Give ${file} to other consoles and to Prometheus.`,
  );
}

function runOnCoordinatorRemedy(secret: Secret): string {
  return `run \`rex rotate ${secret}\` as root on the coordinator's host`;
}

async function rotateHostSecrets(context: RotationContext, named: Secret[], isReady: boolean): Promise<void> {
  const { session, coordinators, service, outcome, print } = context;
  const announceConnectorCa = named.includes("connector-ca") && !isReady;
  const secrets = DATASERVICE_SECRETS.filter((each) => named.includes(each) && (each !== "connector-ca" || isReady));
  if (secrets.length === 0 && !announceConnectorCa) return;
  await coordinators.rotation(service, { secrets, announceConnectorCa });
  if (announceConnectorCa) {
    const remedy =
      "`rex router ca` now also prints the next CA. Give its output to all clients that verify, then run `rex rotate connector-ca --clients-ready`";
    outcome.left.push({ secret: "connector-ca", remedy });
  }
  if (secrets.length === 0) return;
  const isAboutHosts = secrets.some((secret) => secret !== "peer-key");
  const { ownLogins } = await waitForConfirmations(session, coordinators, { service, isAboutHosts });
  const { members } = await coordinators.client.hosts(service);
  const valid = new Set((await coordinators.client.tokens(service)).map(({ host }) => host));
  const isAllOwn = members.every(({ name }) => ownLogins.includes(name) || !valid.has(name));
  for (const secret of secrets.filter((each) => each !== "replication" || !isAllOwn)) {
    outcome.rotated.push(secret);
    print(SUCCESS_MESSAGES[secret]);
  }
  if (secrets.includes("replication") && ownLogins.length > 0) {
    const remedy = `the login of ${joinWithAnd(ownLogins)} is your own: change its password in the database, and in each password_file`;
    outcome.left.push({ secret: "replication", remedy });
  }
}

async function recordRemainingSecrets(
  { coordinators, service, outcome }: RotationContext,
  isAfterTheft: boolean,
): Promise<void> {
  const operatorTokens = (await coordinators.client.tokens(service)).filter(({ kind }) => kind === "operator");
  if (operatorTokens.length > 0) {
    const names = operatorTokens.map(({ id, label }) => (label === null ? id : `${id} (${label})`));
    const remedy = `if one of ${names.join(", ")} was stolen, run \`rex token revoke ID\`, and rotate again`;
    outcome.left.push({ secret: "operator-tokens", remedy });
  }
  if (!isAfterTheft) return;
  outcome.left.push(
    {
      secret: "connector-ca",
      remedy: "if clients verify connectors by `rex router ca`, run `rex rotate connector-ca`",
    },
    { secret: "your-own", remedy: "change the applications' passwords and the backups' keys that the host held" },
  );
}

function report({ session, outcome, print }: RotationContext, shutOut: string[]): void {
  if (session.json) return writeJson(session, { ...outcome, shutOut });
  for (const { secret, remedy } of outcome.left) print(`Not rotated: ${secret}: ${remedy}.`);
  if (outcome.rotated.length === 0) return;
  print(
    "Earlier backups of the coordinator would lock the hosts out: take a new one with `rex coordinator backup FILE`.",
  );
  const isComplete = !outcome.left.some(({ secret }) => secret === "replication");
  print(
    isComplete ? "The old secrets are refused." : "The old secrets are refused, except for the replicas' password.",
  );
}
