/**
 * Moves a dataservice between two running coordinators. The new one briefly becomes the standby, and then takes over.
 * No agent has to be restarted. If the members cannot reach the new coordinator, the old one takes over again
 * automatically, even if this console has exited.
 */
import { isSafeReferral } from "#shared/net/http-target.ts";
import { type ClientSettings, type Client, createClient } from "../client.ts";
import { failure } from "../failure.ts";
import type { Session } from "../session.ts";
import type { CoordinatorBackup } from "./backup-file.ts";
import { pinnedSettings, CopyClient } from "./client.ts";
import { exchange, nextPairId, fetchSides } from "./exchange.ts";
import { findStandbyBlocker, describeUnconfirmed, WAIT_TIMEOUT_MS, waitFor } from "./waiting.ts";
import type { CoordinatorAddress } from "#shared/domain/messages.ts";

const FOLLOW_TIMEOUT_MS = 10_000;

interface MoveOptions {
  name: string;
  /** The backup supplies the old coordinator's address. The current state is copied from there, not from the backup. */
  backup: CoordinatorBackup;
  /** The new coordinator. */
  here: CoordinatorAddress;
  access: ClientSettings;
  /**
   * The client of the new coordinator. The first request to that coordinator must use this client, because it carries
   * the region in which Cloudflare is to create the Durable Object.
   */
  target: CopyClient;
}

/**
 * Moves the dataservice, and returns the hosts that do not yet report to the new coordinator. None of those hosts could
 * be elected in a failover. Spec: STORAGE-2
 */
export async function move(session: Session, { name, backup, here, access, target }: MoveOptions): Promise<string[]> {
  const { signal } = session;
  const oldAddress = backup.coordinator;
  checkAddresses(here.url, oldAddress.url);
  const oldAccess = pinnedSettings(oldAddress, backup.adminToken);
  const [newClient, oldClient] = [createClient(access, signal), createClient(oldAccess, signal)];
  const clients = { own: target, other: new CopyClient(oldAccess, signal) };
  let sides = await fetchSides(clients, name);
  if (sides.own && sides.own.role !== "superseded" && sides.own.creation !== sides.other?.creation)
    throw failure("operation-failed", `${here.url} has another dataservice named '${name}'`, "delete that first");
  if (sides.other?.role !== "deciding" && (sides.own?.role ?? "superseded") === "superseded")
    throw failure(
      "operation-failed",
      `${oldAddress.url} is not the active coordinator of '${name}'`,
      "take the backup on the active coordinator",
    );
  // An earlier restore without --move has left an outdated state at the new coordinator. It is replaced first, or the
  // new coordinator would take over with that state.
  if (sides.own?.role === "taking-over" && sides.other?.role === "deciding")
    await clients.own.putCopy(await clients.other.getCopy(name), "replace");
  let pair = { id: nextPairId(sides.own, sides.other), own: here, other: oldAddress, isEnded: false };
  const exchangeOnce = async (): Promise<void> => {
    await exchange(clients, { name, pair, sides, waitMs: 0 });
    sides = await fetchSides(clients, name);
  };
  const endPair = (): Promise<void> => {
    pair = { ...pair, id: pair.id + 1, isEnded: true };
    return exchangeOnce();
  };
  const giveUp = async (why: string, remedy: string): Promise<never> => {
    await endPair();
    throw failure("operation-failed", `'${name}' stays at ${oldAddress.url}: ${why}`, remedy);
  };

  const { takeoverMs } = await oldClient.settings(name);
  if ((sides.own?.role ?? "superseded") === "superseded") {
    const blocker = await waitFor(session, async () => {
      await exchangeOnce();
      const status = await oldClient.status(name);
      if (status.operation) return `a ${status.operation.kind} is under way`;
      return status.primary === null ? "it has no primary" : findStandbyBlocker(status);
    });
    if (blocker !== null) await giveUp(blocker, "`rex ls` there shows more");
    await newClient.command(name, { command: "coordinator-takeover" });
  }
  sides = await fetchSides(clients, name);
  // The members that have not confirmed the takeover. They are remembered here, because the new coordinator no longer
  // lists them once the old one has taken over again.
  let awaited = "the members";
  const undecided = await waitFor(
    session,
    async () => {
      awaited = describeUnconfirmed(await newClient.status(name)) ?? awaited;
      await exchangeOnce();
      return [sides.own?.role, sides.other?.role].includes("deciding") ? null : `it is not confirmed by ${awaited}`;
    },
    takeoverMs + WAIT_TIMEOUT_MS,
  );
  if (undecided !== null)
    throw failure(
      "not-in-time",
      `the move of '${name}' has begun, but ${undecided}`,
      `let the agents there reach ${here.url}; then run this command again`,
    );
  if (sides.own?.role !== "deciding")
    await giveUp(
      `${awaited} did not reach ${here.url}`,
      "check that the agents there run, and that no firewall or proxy keeps them from that address; then run this command again",
    );
  await endPair();
  return waitForHosts(session, newClient, name);
}

async function waitForHosts(session: Session, client: Client, name: string): Promise<string[]> {
  const { members, routers } = await client.hosts(name);
  let silent = [...members.map((member) => member.name), ...routers];
  const describeMissing = async (): Promise<string | null> => {
    const status = await client.status(name);
    const reporting = new Set(
      status.datasources.filter(({ manager }) => manager.state === "online").map(({ member }) => member),
    );
    silent = silent.filter((each) => !reporting.has(each) && !status.routers.some(({ host }) => host === each));
    return silent.length === 0 ? null : `waiting for ${silent.join(", ")}`;
  };
  await waitFor(session, describeMissing, FOLLOW_TIMEOUT_MS);
  return silent;
}

/**
 * Checks that the two addresses differ, and that the move does not take agents from https to plain http. Agents are
 * given both addresses exactly as they are passed here.
 */
function checkAddresses(own: string, other: string): void {
  if (own === other)
    throw failure(
      "invalid-configuration",
      `the backup was made at ${own} itself`,
      "give --url the address of the new coordinator",
    );
  if (!isSafeReferral(other, own))
    throw failure("invalid-configuration", `${own} has no TLS, and ${other} has`, "set it up with --tls");
}
