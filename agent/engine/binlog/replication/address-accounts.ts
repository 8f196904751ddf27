/**
 * Lets only the members replicate. Setup creates the replication account for loopback alone, as a model. Each agent
 * copies it for every member's address, on its own server and without logging that, so no commit waits for it.
 * An account without that model is the operator's to restrict. Spec: HOSTS-4
 */
import { lookup } from "node:dns/promises";
import { isIP, isIPv4, isIPv6 } from "node:net";
import { Deadline } from "../../../os/deadline.ts";
import type { Admissions } from "../../engine.ts";
import { type ConnectionTarget, columnText, type QueryFn, quoteString } from "../connection/connection.ts";
import { hasTls } from "../connection/own-key.ts";
import {
  type Account,
  type AccountContext,
  listReplicationAccounts,
  quotedName,
  refreshMemberAccounts,
  runUnlogged,
} from "./acknowledgers.ts";
import { isLoopbackAddress } from "../../../os/networks.ts";

export const MODEL_HOST = "127.0.0.0/255.0.0.0";
const LOOPBACK = "127.0.0.1";
const REVIEW_EVERY_MS = 5_000;

/** Returns the rows of the replication account that replicate, which are all but the agents' copies. */
export function withoutCopies<T extends { host: string }>(rows: readonly T[]): T[] {
  const hasModel = rows.some(({ host }) => host === MODEL_HOST);
  return rows.filter(({ host }) => !hasModel || isIP(host) === 0);
}

/** Returns how a login reaches the model on this host's server, even if that does not listen on loopback. */
export async function findModelRoute(query: QueryFn): Promise<Pick<ConnectionTarget, "at" | "tls">> {
  const [row] = await query("SELECT @@global.bind_address AS bound, @@global.port AS port");
  const bound = columnText(row?.["bound"]).split(/\s*,\s*/);
  const address = bound.find((each) => !isIPv6(each)) ?? bound[0] ?? "";
  const host = ["", "*", "::", "0.0.0.0"].includes(address) ? LOOPBACK : address;
  const tls = (await hasTls(query)) ? new Map<string, string>() : null;
  return { at: { host, port: Number(row?.["port"]), ...(isIPv4(host) && { localAddress: LOOPBACK }) }, tls: () => tls };
}

export interface AddressAccountsOptions {
  user: string;
  ownHost: string;
  /** Runs `use` beside the tasks. It resolves with undefined if the accounts cannot be read now. */
  read: <T>(use: (query: QueryFn) => Promise<T>) => Promise<T | undefined>;
  /** Runs `work` as a task. */
  run: (work: (context: AccountContext, query: QueryFn) => Promise<void>) => Promise<void>;
}

interface Plan {
  /** The hosts of the account afterwards; none if there is no model. */
  hosts: string[];
  create: string[];
  drop: string[];
  lacksAcknowledger: boolean;
}

export class AddressAccounts {
  readonly #options: AddressAccountsOptions;
  #admissions: Admissions = { members: null };
  #nextReview = new Deadline(0);
  /** The hosts from which the account could log in at the last review. */
  #hosts: readonly string[] = [];

  constructor(options: AddressAccountsOptions) {
    this.#options = options;
  }

  admit(admissions: Admissions): Promise<void> {
    this.#admissions = { ...admissions, members: admissions.members ?? this.#admissions.members };
    return this.#review();
  }

  /** A change of the model, a rebuild and a restore all outdate the copies. */
  async reviewIfDue(): Promise<void> {
    if (this.#nextReview.isExpired) await this.#review();
  }

  /** Call it within a task. The stale accounts go last, so that no member is without one meanwhile. */
  async update(context: AccountContext, query: QueryFn): Promise<void> {
    const { create, drop } = await this.#plan(query);
    await runUnlogged(context, create);
    await refreshMemberAccounts(context);
    await runUnlogged(context, drop);
  }

  /** It only reads unless something is to be done, because a failover would have to queue behind a task. */
  async #review(): Promise<void> {
    this.#nextReview = new Deadline(REVIEW_EVERY_MS);
    const plan = await this.#options.read((query) => this.#plan(query));
    if (plan && (plan.create.length > 0 || plan.drop.length > 0 || plan.lacksAcknowledger))
      await this.#options.run((context, query) => this.update(context, query));
    if (!plan) return;
    const { hosts } = plan;
    if (hosts.length > 0 && this.#hosts.some((host) => !hosts.includes(host)))
      await this.#options.read((query) => this.#endStrangers(query, hosts));
    this.#hosts = hosts.length > 0 ? hosts : ["%"];
  }

  /** A session outlasts its account. Those that are still admitted by a network reconnect. */
  async #endStrangers(query: QueryFn, hosts: readonly string[]): Promise<void> {
    const sql = `SELECT id AS id, host AS host FROM information_schema.processlist WHERE user = ${quoteString(this.#options.user)}`;
    for (const { id, host } of await query(sql)) {
      // The server shows a client's name if it can resolve that.
      const found = await lookup(columnText(host).replace(/:\d+$/, ""), { all: true }).catch(() => []);
      if (!found.some(({ address }) => hosts.includes(address) || isLoopbackAddress(address)))
        await query(`KILL ${Number(id)}`).catch(() => {});
    }
  }

  async #plan(query: QueryFn): Promise<Plan> {
    const { user } = this.#options;
    const accounts = await listReplicationAccounts(query, user);
    const common = accounts.filter((each) => each.user === user);
    const model = common.find(({ host }) => host === MODEL_HOST);
    if (!model) return { hosts: [], create: [], drop: [], lacksAcknowledger: false };
    const copied = await this.#listAddresses(common.flatMap(({ host }) => (isIP(host) === 0 ? [] : host)));
    const definition = await readDefinition(query, model);
    const create: string[] = [];
    for (const host of copied) {
      const wanted = definition.map((sql) => sql.replaceAll(`@\`${MODEL_HOST}\``, `@\`${host}\``));
      const found = common.some((each) => each.host === host) ? await readDefinition(query, { user, host }) : [];
      if (found.join() !== wanted.join()) create.push(`DROP USER IF EXISTS ${quotedName({ user, host })}`, ...wanted);
    }
    const hosts = [...withoutCopies(common).map(({ host }) => host), ...copied];
    const kept = accounts.filter(({ host }) => hosts.includes(host));
    return {
      hosts,
      create,
      drop: accounts.flatMap((each) => (kept.includes(each) ? [] : `DROP USER IF EXISTS ${quotedName(each)}`)),
      lacksAcknowledger: kept.length < new Set(accounts.map((each) => each.user)).size * hosts.length,
    };
  }

  /** An account does not say whose it is. So none is given up until every member has shown where it connects from. */
  async #listAddresses(present: readonly string[]): Promise<string[]> {
    const { members, sources = new Map<string, string>() } = this.#admissions;
    const own = await lookup(this.#options.ownHost, { all: true }).catch(() => null);
    const isComplete = own !== null && members?.keys().every((member) => sources.has(member)) === true;
    const addresses = [
      ...(isComplete ? [] : present),
      ...(own ?? []).map(({ address }) => address),
      ...(members?.values() ?? []),
      ...sources.values(),
    ];
    return [...new Set(addresses)]
      .filter((each) => each !== null)
      .filter((each) => isIP(each) && !each.startsWith("127."));
  }
}

/** Returns the statements that create the account with its privileges. */
async function readDefinition(query: QueryFn, account: Account): Promise<string[]> {
  const created = await query(`SHOW CREATE USER ${quotedName(account)}`);
  const granted = await query(`SHOW GRANTS FOR ${quotedName(account)}`);
  return [...created, ...granted].map((row) => columnText(Object.values(row)[0]));
}
