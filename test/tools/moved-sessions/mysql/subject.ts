/** MariaDB and MySQL in the comparison. */
import { appendFileSync } from "node:fs";
import { getSocketPath } from "../../../../agent/engine/binlog/options.ts";
import type { Database } from "../../../support/harness/database.ts";
import { AGENT, optionFilePath } from "../../../support/harness/mariadb.ts";
import type { Stage } from "../../../support/harness/stage.ts";
import { until } from "../../../support/harness/until.ts";
import type { Answer, Run, Subject } from "../history.ts";
import { Rig, startServer } from "../rig.ts";
import { outwaitIdleTimeout, useLastConnection } from "../server-limits.ts";
import { Client, idOf, type Prepared } from "./client.ts";
import { generate, mayBlock, probesOf, type Step, textOf } from "./generate.ts";
import { kindsOf } from "./kinds.ts";
import { accountsOf, createSchema, ROWS, variablesOf } from "./schema.ts";
import { generateWorkload } from "./workloads.ts";

const DONE: Answer = { value: "" };
/** A privilege that was revoked while the session had it. */
const DENIED = new Set(["1044", "1142", "1143", "1227", "1370"]);
const MYSQL_OPTIONS = ["performance-schema = 1", "gtid-mode = OFF", "enforce-gtid-consistency = OFF"];

export async function startMysqlSubject(stage: Stage, database: Database): Promise<Subject<Step>> {
  const isMariadb = database.engine === "mariadb";
  const options = ["innodb-flush-method = nosync", "innodb-doublewrite = 0", ...(isMariadb ? [] : MYSQL_OPTIONS)];
  const server = await startServer(stage, database, (member) =>
    appendFileSync(optionFilePath(member), `${options.join("\n")}\n`),
  );
  const admin = await Client.open({ path: getSocketPath(server) }, AGENT);
  const kinds = kindsOf(isMariadb);
  await createSchema(admin, kinds, isMariadb);
  await admin.must("set lock_wait_timeout = 60");
  const catalogue = { isMariadb, kinds, variables: await variablesOf(admin) };
  const passwords = accountsOf(kinds).map((account) => `*:*:*:${account}:`);
  const rig = await Rig.start({ database, server, passwords, keys: { server_tls: "disable" } });
  return {
    server,
    rig,
    generate: (random) => generate(catalogue, random),
    generateWorkload: (random) => generateWorkload(random, isMariadb),
    probes: (history) => probesOf(catalogue, history),
    open: async (port, history) => {
      const [account = "plain"] = history.flatMap((step) =>
        typeof step === "object" && "account" in step ? [step.account] : [],
      );
      for (const step of history) if (typeof step === "object" && "before" in step) await admin.must(step.before);
      const logIn = () => Client.open({ host: server.host, port }, account);
      const client = await logIn();
      // A new session of MariaDB has the FOUND_ROWS() of its thread's last one, and takes InnoDB's defaults when it first reads one.
      if (isMariadb) await client.must("select @@innodb_strict_mode");
      return new MysqlRun({ client, admin, account, history, isMariadb, rig, logIn });
    },
    isListed: (_, error) => DENIED.has(error),
    show: (step) => (typeof step === "string" ? step : JSON.stringify(step)),
    close: async () => {
      await Promise.all([rig.close(), admin.end()]);
    },
  };
}

interface Course {
  client: Client;
  admin: Client;
  account: string;
  history: Step[];
  isMariadb: boolean;
  rig: Rig;
  logIn: () => Promise<Client>;
}

class MysqlRun implements Run<Step> {
  readonly #course: Course;
  readonly #slots = new Map<number, Prepared>();
  readonly #undo: string[] = [];
  /** An error does not tell whether a transaction is open. */
  #hasFailed = false;
  #isLocked = false;

  constructor(course: Course) {
    this.#course = course;
  }

  get isInTransaction(): boolean {
    return this.#course.client.isInTransaction;
  }

  async take(step: Step): Promise<Answer> {
    const answer = await this.#take(step);
    this.#hasFailed ||= "error" in answer;
    return answer;
  }

  async #take(step: Step): Promise<Answer> {
    const { client, admin, history, isMariadb } = this.#course;
    // MySQL's routines keep the types of user variables until anybody alters a routine. As the manual says, a move does the same.
    if (!isMariadb && /lib_(?:variables|assignments)/.test(JSON.stringify(step)) && !mayBlock(history))
      await admin.query("alter procedure app.spare comment ''");
    if (typeof step === "string") return client.query(step);
    if ("account" in step || "before" in step) return DONE;
    if ("meets" in step) return this.#meet(step.meets);
    if ("all" in step) {
      for (const each of step.all) await this.take(each);
      return DONE;
    }
    if ("admin" in step) return this.#administer(step);
    if ("command" in step) return this.#command(step.command);
    if ("unlessLocked" in step) return this.#isLocked ? DONE : client.query(step.unlessLocked);
    if ("observe" in step) {
      this.#isLocked = "error" in (await admin.query(step.observe));
      return { value: this.#isLocked ? "locked" : "free" };
    }
    if ("once" in step || "prepare" in step) {
      const statement = await client.prepare("once" in step ? step.once : step.prepare);
      if (!("id" in statement)) return statement;
      if ("prepare" in step) return this.#slots.set(step.slot, statement) && DONE;
      const answer = await client.execute(statement, []);
      client.send(0x19, idOf(statement));
      return answer;
    }
    const statement = this.#slots.get(step.slot);
    if (!statement) return DONE;
    if ("execute" in step) return client.execute(statement, step.execute, step.cursor);
    if (step.statement === "reset") return client.command(0x1a, idOf(statement));
    if (step.statement === "fetch")
      return client.command(0x1c, Buffer.concat([idOf(statement), Buffer.of(1, 0, 0, 0)]));
    if (step.statement === "close") client.send(0x19, idOf(statement));
    // MariaDB reads memory that is not set if the parameter was a number before.
    else if (/^(?:$|\xfd)/.test(statement.types))
      client.send(0x18, Buffer.concat([idOf(statement), Buffer.from("\0\0long")]));
    return client.command(0x0e);
  }

  async #meet(limit: Extract<Step, { meets: string }>["meets"]): Promise<Answer> {
    const { client, admin, account, rig, logIn } = this.#course;
    if (limit === "connection limit")
      return useLastConnection(rig, async () => {
        const other = await logIn().catch(() => null);
        await other?.end();
        return other !== null;
      });
    await client.must("set wait_timeout = 1");
    return outwaitIdleTimeout(rig, async () =>
      (await admin.must("show processlist")).some((row) => row[1] === account),
    );
  }

  #command(command: Extract<Step, { command: string }>["command"]): Promise<Answer> {
    const { client, account } = this.#course;
    if (command === "change user") return client.changeUser(account);
    if (command === "use other") return client.command(0x02, Buffer.from("other"));
    if (command === "single statements") return client.command(0x1b, Buffer.of(1, 0));
    return client.command(command === "reset" ? 0x1f : 0x0e);
  }

  /** What would wait for the session is left out. */
  async #administer({ admin: sql, undo }: Extract<Step, { admin: string }>): Promise<Answer> {
    const { admin, history } = this.#course;
    const mayBeOpen = this.isInTransaction || (this.#hasFailed && /autocommit|call/.test(textOf(history)));
    if ((mayBeOpen || mayBlock(history)) && !/^(?:flush status|truncate|set @was)/.test(sql)) return DONE;
    if (sql.startsWith("truncate") && /instance|backup|read lock|lib_locks/i.test(textOf(history))) return DONE;
    const own = (text: string): string => text.replace("@was", `@was${this.#undo.length}`);
    if ("value" in (await admin.query(own(sql))) && undo) this.#undo.unshift(own(undo));
    return DONE;
  }

  async end(): Promise<void> {
    const { client, admin, history, isMariadb } = this.#course;
    await client.end();
    await admin.must("rollback");
    const text = textOf(history);
    // A prepared transaction outlasts its session.
    if (/\bxa\b/i.test(text))
      await until("the end of the XA transaction", { deadlineMs: 60_000, everyMs: 1 }, async () => {
        await admin.query("xa rollback 'x'");
        return (await admin.must("xa recover")).length === 0;
      });
    // A shrunk history may have lost the step that releases the other session's lock.
    for (const sql of ["unlock tables", isMariadb ? "backup stage end" : "unlock instance"]) await admin.query(sql);
    for (const sql of this.#undo) await admin.must(sql);
    for (const step of history) if (typeof step === "object" && "before" in step) await admin.must(step.undo);
    if (/lib_\w+\.g/.test(text)) await admin.must(`delete from ${/lib_\w+\.g/.exec(text)?.[0]}`);
    if (isMariadb && /sequences|val\(|value for|numbered/.test(text)) await admin.must("alter sequence app.s restart");
    if (text.includes("other")) await admin.must("delete from other.t where n <> 100");
    await admin.must(ROWS);
  }
}
