/** Compiles a model with spin and gcc, runs searches in it, and tells a complete search from one that was cut short. */
import { execFile } from "node:child_process";
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";
import { isOnPath } from "../../support/harness/binaries.ts";
import type { Model } from "./source.ts";

const run = promisify(execFile);

export const MEMORY_LIMIT_MIB = 4_096;
/** A breadth-first search of these models ends after less than a hundred steps. */
const DEPTH_LIMIT = 10_000;

export type Outcome = { states: number; seconds: number } & (
  | { kind: "exhausted" }
  /** `finding` is the model's last line: the guarantee that is violated, or the goal that is reached. */
  | { kind: "violated" | "found"; finding: string; steps: string[] }
  | { kind: "incomplete"; why: string }
);

interface SearchOptions {
  depthLimit?: number;
  signal?: AbortSignal;
}

export interface Verifier {
  /** Searches with these values of the model's bounds, goals and rules. The others keep their defaults. */
  search(values: Record<string, number>, options?: SearchOptions): Promise<Outcome>;
  close(): Promise<void>;
}

export function listMissingPrograms(): string[] {
  return ["spin", "gcc"].filter((program) => !isOnPath(program));
}

/**
 * Builds the model's verifier in a temporary directory. Compiling takes longer than most searches, so the verifier reads
 * its bounds and rules from the environment, and is built only once.
 */
export async function compile(model: Model): Promise<Verifier> {
  const cwd = await mkdtemp(join(tmpdir(), "interrex-model-"));
  const close = (): Promise<void> => rm(cwd, { recursive: true, force: true });
  const variables = [...Object.keys(model.bounds), ...model.goals, ...model.rules.map(({ name }) => name)];
  const assignments = variables.map((name) => `if (getenv("${name}")) now.${name} = atoi(getenv("${name}"));`);
  try {
    await writeFile(
      join(cwd, "main.pml"),
      `#define CONFIGURE c_code { ${assignments.join(" ")} }\n#include "${model.path}"\n`,
    );
    // Without -o2, spin would take the variables that a model never reads out of `now`.
    await run("spin", ["-o2", "-a", "main.pml"], { cwd });
    // Breadth first, the counterexample is a shortest one. Every state is stored whole: there is no hashing that could
    // take one for another.
    const flags = ["-O1", "-w", "-DBFS", "-DSAFETY", "-DNOREDUCE", `-DMEMLIM=${MEMORY_LIMIT_MIB}`];
    await run("gcc", [...flags, "-o", "pan", "pan.c"], { cwd });
  } catch (error) {
    await close();
    // Spin prints its errors on the standard output, which the message of a failed command lacks.
    throw new Error(`${model.path} does not compile: ${(error as { stdout?: string }).stdout}`, { cause: error });
  }

  async function search(values: Record<string, number>, options: SearchOptions = {}): Promise<Outcome> {
    const { depthLimit = DEPTH_LIMIT, signal } = options;
    const env = Object.fromEntries(Object.entries(values).map(([name, value]) => [name, String(value)]));
    const pan = async (...args: string[]): Promise<string> => {
      try {
        return (await run(join(cwd, "pan"), args, { cwd, env, signal })).stdout;
      } catch (error) {
        signal?.throwIfAborted();
        const { stdout = "", code, signal: killedBy } = error as { stdout?: string; code?: unknown; signal?: unknown };
        return `${stdout}\npan: failed with ${String(killedBy ?? code)}`;
      }
    };
    const startedAt = performance.now();
    // -E: a state in which no step is left is no error. -n: unreached lines are not listed.
    const report = await pan("-E", "-n", "-w22", `-m${depthLimit}`);
    const seconds = (performance.now() - startedAt) / 1_000;
    const replay = /^pan:1: assertion violated 0 /m.test(report) ? await pan("-r", "-S") : null;
    return parseReport(report, replay, seconds);
  }
  return { search, close };
}

const CUT_SHORT =
  /^.*(?:^pan:1:|pan: failed|depth too small|MEMLIM bound|out of memory|Search not completed|Bit statespace|Hash-Compact).*$/m;

/** Only a report that positively says that all states were visited counts as `exhausted`. */
export function parseReport(report: string, replay: string | null, seconds: number): Outcome {
  const states = Number(/^ *([\d.e+]+) states, stored/m.exec(report)?.[1] ?? 0);
  if (replay !== null) {
    const [printed = ""] = replay.split(/^pan:1:/m);
    const steps = printed.split("\n").flatMap((line) => line.trim() || []);
    const finding = steps.pop() ?? "";
    if (/^[GL]\d: /.test(finding)) return { kind: "violated", finding, steps, states, seconds };
    if (finding.startsWith("found: ")) return { kind: "found", finding, steps, states, seconds };
  }
  const isFull = /^Full statespace search/m.test(report) && /, errors: 0$/m.test(report) && states > 0;
  const why = CUT_SHORT.exec(report)?.[0].trim() ?? (isFull ? null : "the verifier reports no full search");
  return why === null ? { kind: "exhausted", states, seconds } : { kind: "incomplete", why, states, seconds };
}
