/**
 * Waits until the hosts of a dataservice have confirmed their new secrets, and says what to do about those that cannot.
 */
import { joinWithAnd } from "#shared/domain/problems/declare.ts";
import type { Rotation } from "#shared/protocol/rotation.ts";
import { waitFor } from "../copies/waiting.ts";
import { Failure, failure } from "../failure.ts";
import type { Session } from "../session.ts";
import type { Coordinators } from "./coordinators.ts";

/**
 * Waits until the rotation has ended and every host has confirmed it. With `isAboutHosts: false`, it waits only for the
 * rotation to end.
 */
export async function waitForConfirmations(
  session: Session,
  coordinators: Coordinators,
  { service, isAboutHosts = true }: { service: string; isAboutHosts?: boolean },
): Promise<Rotation> {
  const last: { seen?: Rotation } = {};
  const describeMissing = async (): Promise<string | null> => {
    try {
      last.seen = await coordinators.rotation(service);
    } catch (error) {
      // A coordinator may be restarting, or its standby taking over.
      if (error instanceof Failure && error.parts.retryable) return error.message;
      throw error;
    }
    const { stage, secrets, waitsFor, waitsForStandby } = last.seen;
    if (stage === null && !isAboutHosts) return null;
    if (isAboutHosts || secrets.some((secret) => secret !== "peer-key")) throwIfHostsCannotConfirm(service, last.seen);
    const hosts = waitsFor.map(({ host, detail }) => (detail === undefined ? host : `${host} (${detail})`));
    if (hosts.length > 0) return `waiting for ${joinWithAnd(hosts)}`;
    if (waitsForStandby !== null) return `waiting for the copy of the standby at ${waitsForStandby}`;
    return stage === null ? null : "waiting for the next report of a host";
  };
  const missing = await waitFor(session, describeMissing, session.settings().followMs);
  if (missing === null && last.seen) return last.seen;
  const remedy = last.seen?.waitsForStandby
    ? "start the standby, or run this command again with `--standby remove`"
    : "see `rex ls`, and run this command again";
  throw failure("not-in-time", `the rotation in ${service} has not ended: ${missing}`, `${remedy}. ${MEANWHILE}`);
}

const MEANWHILE = "Old secrets stay valid meanwhile";

function throwIfHostsCannotConfirm(service: string, { waitsFor }: Rotation): void {
  const away = waitsFor.filter(({ why }) => why === "away").map(({ host }) => host);
  if (away.length === 0) return;
  throw failure(
    "operation-failed",
    `the rotation in ${service} waits: ${joinWithAnd(away.map((host) => `${host} does not report`))}`,
    `on ${joinWithAnd(away)}, run \`systemctl start interrex-agent\`, or finish the join; then run this command again. ${MEANWHILE}. To shut out what is lost or stolen: \`rex rotate --service ${service} --without ${away.join(",")}\``,
  );
}
