/** Runs cases one after the other on real servers of one engine. */
import { readdirSync } from "node:fs";
import { join } from "node:path";
import { allPostgres } from "../../support/harness/binaries.ts";
import type { Database } from "../../support/harness/database.ts";
import { gatherEvidence } from "../../support/harness/evidence.ts";
import { Stage } from "../../support/harness/stage.ts";
import { seededRandom } from "../../sim/simulator/random.ts";
import { type Case, type Fault, Finding } from "./case.ts";
import { Operator } from "./operator.ts";
import { drawShape, formatShape, meets, type Shape } from "./shape.ts";
import { Testbed } from "./testbed.ts";
import { readDataIdentities, verify } from "./verify.ts";

/** After so many cases the seed draws another dataservice. */
const CASES_PER_DATASERVICE = 12;

export interface Result {
  /** Null if the case has passed. */
  failure: string | null;
  shape: string;
  commands: string[];
  cloned: string[];
  /** What was done and seen. After a failure, the events and the ends of the logs follow. */
  transcript: string;
}

export async function loadCases(): Promise<Case[]> {
  const folder = join(import.meta.dirname, "cases");
  const files = readdirSync(folder).filter((name) => name.endsWith(".ts"));
  const modules = await Promise.all(files.map((name) => import(join(folder, name)) as Promise<{ CASES?: Case[] }>));
  return modules.flatMap(({ CASES = [] }) => CASES);
}

export class Checker {
  readonly #database: Database;
  readonly #seed: number;
  readonly #shape: Partial<Shape>;
  /** By whether the oldest version is wanted. */
  readonly #stages = new Map<boolean, Stage>();
  #testbed: Testbed | null = null;
  #uses = 0;

  /** `shape` replaces what the seed would draw, where a case permits it. */
  constructor(database: Database, seed: number, shape: Partial<Shape> = {}) {
    this.#database = database;
    this.#seed = seed;
    this.#shape = shape;
  }

  async run(each: Case, onLine: (line: string) => void = () => {}): Promise<Result> {
    const result: Result = { failure: null, shape: "", commands: [], cloned: [], transcript: "" };
    const log = (text: string): void => {
      const line = `${new Date().toISOString().slice(11, 21)} ${text}`;
      result.transcript += `${line}\n`;
      onLine(line);
    };
    try {
      const testbed = await this.#prepare(each);
      testbed.log = log;
      result.shape = formatShape(testbed.shape);
      await runCase(each, testbed, result);
    } catch (error) {
      const { message, stack } = error as Error;
      result.failure = error instanceof Finding ? message : `the case broke off: ${message.split("\n")[0]}`;
      result.transcript += `${stack}\n${await gatherEvidence()}\n`;
    }
    if (result.failure !== null || each.setup) await this.#discard();
    return result;
  }

  /** Returns what is left behind. */
  async end(): Promise<string[]> {
    const left = await this.#discard();
    for (const stage of this.#stages.values()) left.push(...(await stage.end()));
    return left;
  }

  async #prepare({ name, needs, setup }: Case): Promise<Testbed> {
    const shape = drawShape(seededRandom(this.#seed).fork(name), {
      ...this.#shape,
      ...(needs?.members === 3 && { isPair: false }),
      ...(needs?.isPair && { members: 2 }),
      ...needs,
    });
    const isReusable =
      this.#testbed?.shape.isPair === shape.isPair &&
      !setup &&
      this.#uses < CASES_PER_DATASERVICE &&
      meets(this.#testbed.shape, needs);
    if (!isReusable) await this.#discard();
    this.#uses += 1;
    this.#testbed ??= await Testbed.start(await this.#stage(setup?.isOldestVersion === true), shape, setup);
    return this.#testbed;
  }

  async #stage(isOldest: boolean): Promise<Stage> {
    const oldest = isOldest && this.#database.engine === "postgres" ? allPostgres().at(-1) : undefined;
    const database = oldest ? { ...this.#database, prepare: () => oldest } : this.#database;
    const stage = this.#stages.get(isOldest) ?? (await Stage.open(() => {}, database));
    this.#stages.set(isOldest, stage);
    return stage;
  }

  async #discard(): Promise<string[]> {
    const testbed = this.#testbed;
    this.#testbed = null;
    this.#uses = 0;
    return (await testbed?.end()) ?? [];
  }
}

async function runCase({ inject }: Case, testbed: Testbed, result: Result): Promise<void> {
  const { writer } = testbed;
  writer.forget();
  writer.start();
  await testbed.waitFor("the first write", () => writer.acks.length > 0);
  const identities = readDataIdentities(testbed);

  const fault = await inject(testbed);
  const operator = new Operator(testbed, fault);
  result.commands = operator.commands;
  await operator.removeCause();
  await operator.repair();
  // Some damage shows only when the roles change.
  await testbed.switchPrimary().catch((error: Error) => {
    throw new Finding(`ls shows a healthy dataservice, but a switch fails: ${error.message}`);
  });
  await operator.repair();

  await writer.stop();
  await verify(testbed, fault);
  result.cloned = [...readDataIdentities(testbed)]
    .filter(([name, id]) => identities.get(name) !== id)
    .map(([name]) => name);
  verifyClones(result.cloned, fault);
  await acknowledgeLosses(testbed);
}

function verifyClones(cloned: string[], { forbidsClone }: Fault): void {
  if (forbidsClone && cloned.length > 0) throw new Finding(`${cloned.join(" and ")} was cloned without need`);
}

/** The next case must not find this one's report. */
async function acknowledgeLosses(testbed: Testbed): Promise<void> {
  const { problems } = await testbed.cluster.status();
  for (const { code, commands = [] } of problems)
    if (code === "writes-lost") for (const command of commands) await testbed.rex(command);
}
