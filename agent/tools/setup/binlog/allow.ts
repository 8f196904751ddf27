/** Changes from where the replication account of an existing dataservice may log in. Spec: HOSTS-4 */
import { isIP } from "node:net";
import type { HostView } from "#shared/protocol/hosts.ts";
import { columnText } from "../../../engine/binlog/connection/connection.ts";
import { listReplicationAccounts, quotedName } from "../../../engine/binlog/replication/acknowledgers.ts";
import { MODEL_HOST } from "../../../engine/binlog/replication/address-accounts.ts";
import { DEFAULT_REPLICATION_USER as user } from "../../../engine/configuration.ts";
import { Deadline } from "../../../os/deadline.ts";
import { type Change, SetupError } from "../../../os/file-changes.ts";
import { isLoopbackAddress } from "../../../os/networks.ts";
import { pause, until } from "../../../os/wait.ts";
import type { ServerFacts } from "../server.ts";
import { findOwnAccounts, identifyAsBefore, listHosts, runLogged } from "./account.ts";
import { queryAsAdmin } from "./administrator.ts";
import type { SetupDialect } from "./dialect.ts";

const COPY_TIMEOUT_MS = 60_000;
/** Longer than the replicas' agents need to make their copies. */
const REPLICAS_MS = 7_000;

export async function isOpenToAll(facts: ServerFacts): Promise<boolean> {
  return (await findOwnAccounts(facts, user)).some(({ host }) => host === "%");
}

/** The account replicates, so this is for the primary. Its former rows go only when the members have new ones. */
export async function planAllow(
  { checks }: SetupDialect,
  facts: ServerFacts,
  { allow, view }: { allow: readonly string[]; view: HostView },
): Promise<Change[]> {
  const [own, wanted] = [await findOwnAccounts(facts, user), listHosts(allow)];
  const format = (hosts: string[]): string => hosts.map((host) => quotedName({ user, host })).join(", ");
  const added = wanted.filter((host) => !own.some((row) => row.host === host));
  // The model stays beside `%`. Without it, nobody would keep its copies alike on all members.
  const dropped = own.map(({ host }) => host).filter((host) => host !== MODEL_HOST && !wanted.includes(host));
  const [first] = own;
  if (!first || added.length + dropped.length === 0) return [];
  if (columnText(first["requires"]) !== "")
    throw new SetupError([`--allow: the account ${user} has a REQUIRE clause of yours, so change its hosts yourself`]);
  const unseen = view.members.filter(({ key }) => !key).map(({ member }) => member);
  if (unseen.length > 0)
    throw new SetupError([`--allow could shut members out: first start or upgrade the agent of ${unseen.join(", ")}`]);
  const create = added.flatMap((host) => [
    `CREATE USER IF NOT EXISTS ${format([host])} ${identifyAsBefore(first)} PASSWORD EXPIRE NEVER`,
    `GRANT ${["REPLICATION SLAVE", ...checks.copyRights].join(", ")} ON *.* TO ${format([host])}`,
  ]);
  const drop = async (): Promise<void> => {
    if (wanted.includes(MODEL_HOST)) await waitForCopies(facts, view);
    await runLogged(facts, [`DROP USER IF EXISTS ${format(dropped)}`]);
  };
  return [
    ...(added.length > 0
      ? [{ what: `create the account ${format(added)}`, details: [], apply: () => runLogged(facts, create) }]
      : []),
    ...(dropped.length > 0
      ? [
          {
            what: `drop the account ${format(dropped)}: the agents then end the sessions of hosts that are no members`,
            details: [],
            apply: drop,
          },
        ]
      : []),
  ];
}

async function waitForCopies(facts: ServerFacts, { members }: HostView): Promise<void> {
  const addresses = members.flatMap(({ server }) =>
    server && isIP(server.host) && !isLoopbackAddress(server.host) ? server.host : [],
  );
  const hasAll = async (): Promise<boolean> => {
    const accounts = await listReplicationAccounts((sql) => queryAsAdmin(facts, sql), user);
    return addresses.every((address) => accounts.some(({ host }) => host === address));
  };
  if (!(await until({ everyMs: 200, deadline: new Deadline(COPY_TIMEOUT_MS) }, hasAll)))
    throw new SetupError([
      "the agent has not admitted the members' addresses: see its log, then run this command again",
    ]);
  await pause(REPLICAS_MS);
}
