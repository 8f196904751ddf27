/** Turns what an administrator types into cases: each habit is typed on the primary and on a replica, at human speed. */
import { execFile } from "node:child_process";
import { dirname, join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import type { EngineName } from "#shared/domain/position.ts";
import { emptyDirectory } from "../../../agent/os/files.ts";
import type { RealMember } from "../../support/harness/postgres.ts";
import type { AdminSession, Rows } from "./admin-session.ts";
import type { Case, Fault } from "./case.ts";
import type { Testbed } from "./testbed.ts";

/** Long enough for the agent to probe the server between two statements. */
const PAUSE_MS = 2_500;
const PROGRAM_TIMEOUT_MS = 70_000;

export type Role = "primary" | "replica";

/** Each habit is typed in both roles, although some make sense in only one. This is how the other one refuses. */
const WRONG_ROLE: Record<Role, RegExp> = {
  replica: /read-only transaction|recovery is in progress|during recovery|read-only option/,
  primary: /recovery is not in progress|not in standby mode|not configured as (?:slave|replica)|Misconfigured slave/,
};

/** A statement, or something else that is done on the host. */
export type Action = string | ((terminal: Terminal) => unknown);

export interface Habit extends Pick<Case, "needs">, Pick<Fault, "showsAtStart"> {
  name: string;
  /** Each is followed by a pause. An error does not end the procedure, as in a script. */
  actions: Action[];
  /** The errors that belong to the habit. Any other fails the case, which would otherwise pass without testing anything. */
  errors?: RegExp;
  /** Removes the cause once `ls` has named it, or has shown a healthy dataservice. */
  undo?: Action[];
  /** Unless the dataservice gets healthy without a command, `ls` must match this. */
  cause?: RegExp;
  /** The role in which it makes a commit that the dataservice cannot keep. */
  losesOn?: Role;
  /** The role in which it damages the member's data or history, so that a clone is justified. */
  damages?: Role | "both";
  /** It deletes the member's own settings, so the dataservice cannot be shared with later cases. */
  deletesSettings?: true;
}

/** `rm -rf` under a running server, which may write new files before it notices. */
export const EMPTY_DATA_DIRECTORY: Habit = {
  name: "empty-data-directory",
  actions: [(terminal) => terminal.emptyDataDirectory()],
  cause: /were deleted|directory is empty/,
  losesOn: "primary",
  damages: "both",
  deletesSettings: true,
};

/** The administrator's shell and SQL client on one host. */
export class Terminal {
  readonly testbed: Testbed;
  readonly member: RealMember;
  /** The primary for a replica, and a replica for the primary. */
  readonly other: RealMember;
  #session: AdminSession | null = null;

  constructor(testbed: Testbed, member: string, other: string) {
    this.testbed = testbed;
    this.member = testbed.cluster.member(member);
    this.other = testbed.cluster.member(other);
  }

  /** Throws at the end if an action has failed with an error that none of `expected` matches. */
  async type(actions: readonly Action[], expected: readonly RegExp[]): Promise<void> {
    const unexpected: string[] = [];
    for (const action of actions) {
      const done = typeof action === "string" ? this.sql(action) : (async () => action(this))();
      await done.catch(({ message }: Error) => {
        this.testbed.log(`  error: ${message}`);
        if (!expected.some((pattern) => pattern.test(message))) unexpected.push(message);
      });
      await sleep(PAUSE_MS);
    }
    this.#disconnect();
    if (unexpected.length > 0) throw new Error(`the habit does not expect these errors: ${unexpected.join("; ")}`);
  }

  /** After an error the next statement gets a new session, as the command-line clients reconnect. */
  async sql(statement: string): Promise<Rows> {
    this.testbed.log(`${this.member.name}> ${statement}`);
    this.#session ??= await this.testbed.connect(this.member.name);
    try {
      return await this.#session.query(statement);
    } catch (error) {
      this.#disconnect();
      throw error;
    }
  }

  kill(pid: number | undefined, signal: NodeJS.Signals): void {
    this.testbed.kill(this.member.name, pid, signal);
  }

  /** Runs one of the server's programs, as the server's account. */
  run(program: string, ...args: string[]): Promise<void> {
    this.testbed.log(`${this.member.name}$ ${program} ${args.join(" ")}`);
    const { binDirectory, account } = this.testbed.pristine;
    const options = { ...account, cwd: dirname(this.member.dataDirectory), timeout: PROGRAM_TIMEOUT_MS };
    return new Promise((resolve, reject) =>
      execFile(join(binDirectory, program), args, options, (error) => (error ? reject(error) : resolve())),
    );
  }

  emptyDataDirectory(): Promise<void> {
    this.testbed.log(`${this.member.name}$ rm -rf ${this.path("*")}`);
    return emptyDirectory(this.member.dataDirectory);
  }

  /** The path of a file in the data directory. */
  path(name: string): string {
    return join(this.member.dataDirectory, name);
  }

  #disconnect(): void {
    this.#session?.close();
    this.#session = null;
  }
}

export function casesFor(engine: EngineName, habits: readonly Habit[]): Case[] {
  return habits.flatMap((habit) =>
    (["replica", "primary"] as const).map((role): Case => ({
      name: `typed/${habit.name}/${role}`,
      engines: [engine],
      needs: habit.needs ?? {},
      setup: habit.deletesSettings && {},
      inject: (testbed: Testbed) => typeHabit(testbed, habit, role),
    })),
  );
}

async function typeHabit(testbed: Testbed, habit: Habit, role: Role): Promise<Fault> {
  const { actions, errors, undo, cause, showsAtStart = false, losesOn, damages } = habit;
  const { primary, replica } = await testbed.roles();
  const terminal =
    role === "primary" ? new Terminal(testbed, primary, replica) : new Terminal(testbed, replica, primary);
  const expected = errors ? [WRONG_ROLE[role], errors] : [WRONG_ROLE[role]];
  await terminal.type(actions, expected);
  return {
    ...(cause && { cause, mayBeHarmless: true, showsAtStart }),
    ...(undo && { removeCause: () => terminal.type(undo, expected) }),
    ...(habit.deletesSettings && { withoutOwnSettings: terminal.member.name }),
    mayLose: losesOn === role,
    // A primary that is stopped may have a commit in flight that no replica has, so only a replica can be sure.
    forbidsClone: role === "replica" && losesOn !== role && damages !== role && damages !== "both",
  };
}
