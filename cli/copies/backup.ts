/** `rex coordinator backup` and `restore`, while the coordinator runs. */
import { randomUUID } from "node:crypto";
import { existsSync, fsyncSync, realpathSync, statSync } from "node:fs";
import { isPairActive, type StandbyPair } from "#shared/domain/standby.ts";
import { writeAtomically } from "#shared/io/write-file.ts";
import { formatBaseUrl } from "#shared/net/http-target.ts";
import type { Create } from "#shared/protocol/api.ts";
import type { Copy } from "#shared/protocol/copies.ts";
import { getConfiguredRoute } from "../client.ts";
import { Failure, failure, REMEDIES } from "../failure.ts";
import { confirmExpert } from "../submit.ts";
import { withProgress } from "../progress.ts";
import { getLastRoute } from "../active-coordinator.ts";
import { type Session, writeJson } from "../session.ts";
import { type CoordinatorBackup, BACKUP_FORMAT, serializeBackup, isReplaceable, readBackup } from "./backup-file.ts";
import { pinnedSettings, CopyClient } from "./client.ts";
import { move } from "./move.ts";
import type { CoordinatorAddress } from "#shared/domain/messages.ts";

/** Writes all dataservices and the coordinator's secrets to a file, or to standard output. Spec: STORAGE-1 */
export async function backUp(session: Session, path: string): Promise<void> {
  if (path === "-" && session.screen.isTerminal)
    throw failure("usage", "a backup holds secrets, and standard output is a terminal", "name a file, or use a pipe");
  if (path !== "-") await mustBeReplaceable(path);
  const backup = await withProgress(session, "copying", collectBackup(session));
  const text = serializeBackup(backup);
  if (path === "-") session.screen.write(text);
  else writeBackupFile(path, text);
  const dataservices = backup.dataservices.map(({ dataservice }) => dataservice);
  // Tells the coordinator that a backup was taken. Errors are ignored: the backup is valid anyway, and an older
  // coordinator does not accept this request.
  const client = new CopyClient(session.settings(), session.signal);
  await Promise.allSettled(dataservices.map((name) => client.recordBackup(name)));
  if (path === "-") return;
  if (session.json) return writeJson(session, { file: path, madeAt: backup.madeAt, dataservices });
  const what = dataservices.join(", ") || "no dataservice";
  session.screen.write(`${path} holds ${what}, and the coordinator's secrets: keep it like a password.\n`);
}

async function collectBackup(session: Session): Promise<CoordinatorBackup> {
  const settings = session.settings();
  const client = new CopyClient(settings, session.signal);
  const secrets = await client.secrets();
  const { url, ca = null } = getLastRoute(settings) ?? getConfiguredRoute(settings);
  const dataservices: Copy[] = [];
  for (const { name } of (await client.list()).dataservices) {
    const side = await client.getSide(name);
    const hasMoved = side?.role === "superseded" && side.pair?.isEnded === true;
    if (side && !hasMoved) dataservices.push(await client.getCopy(name));
  }
  const head = { madeAt: new Date().toISOString(), coordinator: { url: formatBaseUrl(url), ca } };
  return { interrexBackup: BACKUP_FORMAT, ...head, adminToken: settings.token ?? "", ...secrets, dataservices };
}

async function mustBeReplaceable(path: string): Promise<void> {
  if (!existsSync(path)) return;
  if (!statSync(path).isFile())
    throw failure("usage", `${path} is not a regular file`, "name one, or give - for standard output");
  if (!(await isReplaceable(path)))
    throw failure(
      "usage",
      `${path} exists, and cannot be read as an earlier backup`,
      "name another file, or delete that one first",
    );
}

/** Writes the file atomically, so that an earlier backup survives until the new one is complete. */
function writeBackupFile(typed: string, text: string): void {
  const path = existsSync(typed) ? realpathSync(typed) : typed;
  try {
    writeAtomically(path, { temporary: `${path}.${randomUUID()}`, content: text, flag: "wx", finish: fsyncSync });
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException;
    throw failure(
      "usage",
      `${typed} cannot be written (${code})`,
      "name a file in a directory that you may write, with room",
    );
  }
}

export interface RestoreOptions {
  /** If set, only this dataservice of the backup is restored. */
  only: string | undefined;
  isMoved: boolean;
  isForced: boolean;
  location?: Create["location"];
}

export async function restore(
  session: Session,
  path: string,
  { only, isMoved, isForced, location }: RestoreOptions,
): Promise<void> {
  const backup = await readBackup(path);
  const copies = selectCopies(backup, only);
  const access = { ...session.settings(), isPinned: true } as const;
  const target = new CopyClient(access, session.signal, location);
  const here: CoordinatorAddress = { url: formatBaseUrl(getConfiguredRoute(access).url), ca: access.ca ?? null };
  if ((await target.secrets()).secret !== backup.secret) throw wrongSecretFailure(here, path);
  if (isForced) await confirmExpert(session, "coordinator restore");
  else if (!isMoved) {
    await mustBeUnused(target, copies);
    for (const copy of copies) await mustHaveNoPartner(session, copy, { here, token: backup.adminToken });
  }
  const print = (line: string): void => (session.json ? undefined : session.screen.write(`${line}\n`));
  const unheard: string[] = [];
  const withoutStandby: string[] = [];
  for (const copy of copies) {
    const name = copy.dataservice;
    if (isMoved) unheard.push(...(await move(session, { name, backup, here, access, target })));
    else {
      const side = await withProgress(
        session,
        `restoring ${name}`,
        target.putCopy(copy, isForced ? "replace" : "restore"),
      );
      if (isPairActive(readPair(copy)) && !isPairActive(side.pair)) withoutStandby.push(name);
    }
    print(isMoved ? `${name} has moved to ${here.url}.` : `${name} is restored, as it was at ${backup.madeAt}.`);
  }
  print(
    isMoved
      ? "Give that address to your consoles and your monitoring."
      : "The coordinator becomes active once the members poll it: `rex ls` names those that are missing.",
  );
  if (withoutStandby.length > 0)
    print(
      `The standby coordinator of ${withoutStandby.join(", ")} is not restored. Set one up again: take a new backup here, and run \`rex coordinator setup --standby FILE --apply\` on its host.`,
    );
  if (unheard.length > 0)
    print(
      `Not reporting there yet: ${unheard.join(", ")}. Keep the old coordinator running until they are, or correct their agent.toml.`,
    );
  const dataservices = copies.map(({ dataservice }) => dataservice);
  if (session.json) writeJson(session, { dataservices, moved: isMoved, ...(isMoved && { unheard }) });
}

function selectCopies({ dataservices }: CoordinatorBackup, only: string | undefined): Copy[] {
  const copies = dataservices.filter(({ dataservice }) => only === undefined || dataservice === only.toLowerCase());
  if (copies.length > 0) return copies;
  const held = dataservices.map(({ dataservice }) => dataservice).join(", ") || "no dataservice";
  throw failure(
    "invalid-backup",
    `the backup holds ${held}${only === undefined ? "" : `, not '${only}'`}`,
    "use another backup",
  );
}

/**
 * Throws if any of these dataservices is already in use at the target coordinator. All are checked before any is
 * restored, so that a refusal does not leave a partial restore.
 */
async function mustBeUnused(target: CopyClient, copies: Copy[]): Promise<void> {
  for (const { dataservice } of copies) {
    const side = await target.getSide(dataservice);
    if (side === null || (side.role === "superseded" && !isPairActive(side.pair))) continue;
    const remedy = "to replace it by the backup, add --force; to restore another, name that after the file";
    throw new Failure({
      code: "dataservice-exists",
      detail: `'${dataservice}' is in use at this coordinator`,
      remedy,
      retryable: false,
    });
  }
}

function readPair({ tables: { state } }: Copy): StandbyPair | undefined {
  return (JSON.parse(String(state?.rows[0]?.[state.columns.indexOf("body")] ?? "{}")) as { pair?: StandbyPair }).pair;
}

/**
 * Throws if the backup belongs to a pair of coordinator and standby, `here` is one of the two, and the other still
 * runs. The restored coordinator would take over from the other, and overwrite its newer state.
 */
async function mustHaveNoPartner(
  session: Session,
  copy: Copy,
  { here, token }: { here: CoordinatorAddress; token: string },
): Promise<void> {
  const { dataservice } = copy;
  const pair = readPair(copy);
  const partner = pair && [pair.own, pair.other].find(({ url }) => url !== here.url);
  if (!partner) return;
  const side = await new CopyClient(pinnedSettings(partner, token), session.signal)
    .getSide(dataservice)
    .catch(() => null);
  if (!isPairActive(side?.pair) || side.pair.other.url !== here.url) return;
  const remedy =
    "take a backup there, and run `rex coordinator setup --standby FILE --apply` here; to overwrite its state, add --force";
  throw new Failure({
    code: "dataservice-exists",
    detail: `${partner.url} still has '${dataservice}'`,
    remedy,
    retryable: false,
  });
}

function wrongSecretFailure({ url }: CoordinatorAddress, path: string): Failure {
  const detail = `${url} and the backup have different secrets, so no agent's token would be valid there`;
  const remedy = REMEDIES["wrong-secret"].replaceAll("FILE", () => path);
  return new Failure({ code: "wrong-secret", detail, remedy, retryable: false });
}
