/** Shuts stolen hosts out before a rotation, so that they learn none of the new secrets. */
import { isPairActive } from "#shared/domain/standby.ts";
import { CopyClient } from "../copies/client.ts";
import { nextPairId } from "../copies/exchange.ts";
import { failure } from "../failure.ts";
import type { Session } from "../session.ts";
import type { Coordinators } from "./coordinators.ts";

/** Throws unless `hosts` can be shut out safely. It changes nothing. `standby` is the value of --standby. */
export async function assertCanShutOut(
  { client }: Coordinators,
  { service, hosts, standby }: { service: string; hosts: string[]; standby: string | undefined },
): Promise<void> {
  if (hosts.length === 0) return;
  const [{ members, routers }, status] = [await client.hosts(service), await client.status(service)];
  const known = [...members.map(({ name }) => name), ...routers];
  const unknown = hosts.find((host) => !known.includes(host));
  if (unknown !== undefined) {
    const remedy = `name one of ${known.join(", ")}. A host that was removed need not be named`;
    throw failure("usage", `--without: '${unknown}' is not a host of ${service}`, remedy);
  }
  const primary = status.datasources.find(({ role, state }) => role === "primary" && state === "online")?.member;
  if (primary !== undefined && hosts.includes(primary)) {
    throw failure(
      "operation-failed",
      `--without: ${primary} is the primary. Nothing was changed`,
      "run `rex switch` first. If it does not cooperate, revoke its tokens by `rex token revoke`, and let a failover replace it",
    );
  }
  if (status.coordinator.standby && standby === undefined) {
    throw failure(
      "usage",
      `the standby at ${status.coordinator.standby.url} would get the new secrets`,
      "add `--standby keep`, or `--standby remove` if its host is lost or stolen too",
    );
  }
}

export async function revokeHostTokens({ client }: Coordinators, service: string, hosts: string[]): Promise<void> {
  const listHostTokens = async () =>
    (await client.tokens(service)).filter(({ host }) => host !== null && hosts.includes(host));
  // The list is fetched again after each revocation, because an agent may be exchanging its token for a new one.
  for (let [token] = await listHostTokens(); token; [token] = await listHostTokens())
    await client.revokeToken(service, token.id);
}

/**
 * Removes the standby of every dataservice, and returns the standbys' addresses. The requests go only to the first
 * configured coordinator, because the other may be the stolen one.
 */
export async function removeOtherCoordinator(session: Session): Promise<string[]> {
  const client = new CopyClient({ ...session.settings(), isPinned: true }, session.signal);
  const names = (await client.list()).dataservices.map(({ name }) => name);
  const paired = (await Promise.all(names.map(async (name) => ({ name, side: await client.getSide(name) })))).flatMap(
    ({ name, side }) => (isPairActive(side?.pair) ? [{ name, side, pair: side.pair }] : []),
  );
  const following = paired.find(({ side }) => side.role !== "deciding");
  if (following) {
    const remedy = `run \`rex takeover --service ${following.name}\` here first`;
    throw failure(
      "operation-failed",
      `this coordinator is not active for ${following.name}. Nothing was changed`,
      remedy,
    );
  }
  for (const { name, side, pair } of paired)
    await client.putPair(name, { pair: { ...pair, id: nextPairId(side), isEnded: true }, other: null });
  return [...new Set(paired.map(({ pair }) => pair.other.url))];
}
