/**
 * Rotates the replication password. A server accepts only one password at a time. So the agents know both the old and
 * the new one, and each writes the one that the primary accepts to its password file. That also works after a failover
 * to a replica that had not received the change. Spec: TOKEN-7
 */
import type { Logger } from "pino";
import type { Endpoint, PasswordOrder } from "#shared/domain/messages.ts";
import type { ReplicationLogin } from "../../engine/replication-login.ts";
import { Deadline } from "../../os/deadline.ts";
import { repeat, until } from "../../os/wait.ts";

const CHECK_INTERVAL_MS = 500;
/**
 * The longest pause between checks after a rotation, for a server that is stopped or has not replayed the change yet.
 */
const MAX_PAUSE_MS = 30_000;
/**
 * How long to wait for a terminated replication stream to reconnect. Streams are terminated one at a time, so that
 * synchronous commits always have a replica. The waits are limited because a non-member's stream will not reconnect.
 */
const RECONNECT_WAIT_MS = { each: 5_000, all: 20_000, look: 100 };

interface PasswordChangeOptions {
  login: ReplicationLogin;
  /** The primary's endpoint according to the last reply. */
  primary: () => Endpoint | null;
  /**
   * Whether the server replicates with an account that the operator manages. This initial value is used until the
   * server has been checked.
   */
  hasOwnLogin: boolean;
  onNews: () => void;
  log: Pick<Logger, "info">;
}

export class PasswordChange {
  readonly #order: PasswordOrder;
  readonly #options: PasswordChangeOptions;
  readonly #end = new AbortController();
  #waits: string | null = "it has not looked at its server yet";
  #isPassedOn = false;
  #areSessionsEnded = false;
  hasOwnLogin: boolean;

  constructor(order: PasswordOrder, options: PasswordChangeOptions) {
    this.#order = order;
    this.#options = options;
    this.hasOwnLogin = options.hasOwnLogin;
    const everyMs = (before: number) =>
      order.former === undefined ? Math.min(MAX_PAUSE_MS, CHECK_INTERVAL_MS * 2 ** before) : CHECK_INTERVAL_MS;
    void repeat({ everyMs, signal: this.#end.signal }, async () => {
      const waits = await this.#step().catch((error: Error) => `the password is not changed yet: ${error.message}`);
      const hasChanged = waits !== this.#waits;
      this.#waits = waits;
      if (hasChanged && !this.#end.signal.aborted) options.onNews();
    });
  }

  /**
   * Describes what is still pending. After the rotation has ended this is null, because nobody waits for a member that
   * is catching up.
   */
  get waits(): string | null {
    return this.#order.former === undefined ? null : this.#waits;
  }

  stop(): void {
    this.#end.abort();
  }

  async #step(): Promise<string | null> {
    const { login, log } = this.#options;
    const { wanted, former, endsSessions } = this.#order;
    const isInUse = login.isFromSetup() || [wanted, former].some((each) => each !== undefined && login.isStored(each));
    let server = await login.inspect(wanted);
    this.hasOwnLogin = !isInUse || server?.hasPassword === null;
    if (server?.hasPassword === null) return this.#finish();
    // Check that Interrex created this account, because an operator's own account may have the same name.
    const isOurs =
      isInUse || server?.hasPassword || (former !== undefined && (await login.inspect(former))?.hasPassword);
    if (!isOurs) return this.#finish();
    if (server?.isWritable && !server.hasPassword && former !== undefined && !this.#end.signal.aborted) {
      await login.change(wanted);
      log.info("the password of the replicas' login was changed");
      server = await login.inspect(wanted);
    }
    const accepted = await this.#findAcceptedPassword(server);
    if (isInUse && accepted !== null && !login.isStored(accepted) && !this.#end.signal.aborted)
      await login.store(accepted);
    if (accepted !== wanted) {
      // The rotation is over and the primary has another password, so the operator has changed it since.
      if (former === undefined && server?.isWritable) return this.#finish();
      return "no primary accepts the new password yet: `rex ls` says whether there is one";
    }
    // A stopped server accepts no logins, and will get the password through replication.
    if (server === null) return null;
    if (!server.hasPassword) {
      this.#isPassedOn = false;
      const primary = this.#options.primary();
      if (!primary || !(await login.repair?.(primary, wanted)))
        return "its server has not replayed the new password yet. If it does not replicate, run `rex recover`";
      log.info("the password of the replicas' login was set again: the server had lost its change");
    }
    if (!this.#isPassedOn) await login.updateDerivedAccounts();
    this.#isPassedOn = true;
    if (endsSessions && !this.#areSessionsEnded) await this.#endSessions();
    return this.#finish();
  }

  /**
   * Reports that nothing is pending, and stops the checks if the rotation is over. While it lasts they continue,
   * because a failover can still undo the change.
   */
  #finish(): null {
    if (this.#order.former === undefined) this.stop();
    return null;
  }

  /** Returns the password that the primary accepts, or null if it accepts neither or that is unknown. */
  async #findAcceptedPassword(server: Awaited<ReturnType<ReplicationLogin["inspect"]>>): Promise<string | null> {
    const { login } = this.#options;
    const { wanted, former } = this.#order;
    const primary = server?.isWritable ? null : this.#options.primary();
    const isAccepted = primary && (await login.isAcceptedAt(primary, wanted));
    // If the primary cannot be reached, this server's replicated password shows what the primary has.
    if (isAccepted ?? server?.hasPassword) return wanted;
    return primary && isAccepted === false && former !== undefined && (await login.isAcceptedAt(primary, former))
      ? former
      : null;
  }

  /**
   * Terminates all of the account's sessions. A session survives a password change, and nothing shows which password it
   * used. This comes too late to keep the new password's hash from a stolen host that still streams: the change has
   * reached it with the log. Spec: TOKEN-7
   */
  async #endSessions(): Promise<void> {
    const { login } = this.#options;
    const { signal } = this.#end;
    const streams = async () => (await login.sessions()).filter(({ isStream }) => isStream);
    const totalDeadline = new Deadline(RECONNECT_WAIT_MS.all);
    const old = await login.sessions();
    for (const { id, isStream } of old) {
      if (signal.aborted) return;
      const before = isStream ? (await streams()).length : 0;
      await login.terminate(id);
      const deadline = new Deadline(Math.min(RECONNECT_WAIT_MS.each, totalDeadline.remainingMs));
      const isBack = async () => (await streams()).filter((each) => each.id !== id).length >= before;
      if (isStream) await until({ everyMs: RECONNECT_WAIT_MS.look, deadline, signal }, isBack);
    }
    const areGone = async () => !(await login.sessions()).some(({ id }) => old.some((each) => each.id === id));
    if (
      !(await until(
        { everyMs: RECONNECT_WAIT_MS.look, deadline: new Deadline(RECONNECT_WAIT_MS.each), signal },
        areGone,
      ))
    )
      throw new Error("a session that logged in with the old password is still open");
    this.#areSessionsEnded = true;
  }
}
