/** Runs one case of a parser: it must not crash, and its processor time must grow no faster than its input. */
import { createContext, Script } from "node:vm";
import { seededRandom } from "../../../sim/simulator/random.ts";
import { CLIENT_TARGETS } from "./clients.ts";
import type { Target } from "./inputs.ts";
import { logTargets } from "./logs.ts";
import { PEER_TARGETS } from "./peers.ts";

const SIZE = 16_384;
const GROWTH = 8;
/** A case that is faster at `SIZE` is not tried at the larger size. */
const NOTABLE_MS = 6;
/** For caches and the collection of garbage. Quadratic time has `GROWTH` here. */
const SLACK = 3.5;
const REPEATS = 3;
/** Nothing else interrupts a regular expression. */
const [CALL, context] = [new Script("call()"), createContext()];

export function allTargets(directory: string): Record<string, Target> {
  return { ...CLIENT_TARGETS, ...PEER_TARGETS, ...logTargets(directory) };
}

/** Rejects with what is wrong. Resolves with the time for a MiB, or 0 if that is not notable. */
export async function checkCase({ draw, read, mayRefuse }: Target, seed: number, timeout?: number): Promise<number> {
  const input = draw(seededRandom(seed));
  const wrong = (what: string) => new Error(`seed ${seed}: ${what}, for ${JSON.stringify(input(500)).slice(0, 1_500)}`);
  /** The least of several runs, unless one is within `enoughMs`. */
  const timeOf = async (size: number, enoughMs: number): Promise<number> => {
    const text = input(size);
    let leastMs = Number.MAX_VALUE;
    for (let run = 0; run < REPEATS && (run === 0 || leastMs > enoughMs); run += 1) {
      const before = process.threadCpuUsage();
      try {
        context["call"] = () => read(text);
        await CALL.runInContext(context, size > 0 ? { timeout } : {});
      } catch (error) {
        if (!mayRefuse || error instanceof TypeError || !(error instanceof Error))
          throw wrong(
            String((error as Error).stack)
              .split("\n", 3)
              .join(),
          );
      }
      const { user, system } = process.threadCpuUsage(before);
      leastMs = Math.min(leastMs, (user + system) / 1_000);
    }
    return leastMs;
  };
  await timeOf(0, Infinity);
  const smallMs = await timeOf(SIZE, NOTABLE_MS);
  if (smallMs <= NOTABLE_MS) return 0;
  const allowedMs = smallMs * GROWTH * SLACK;
  const largeMs = await timeOf(SIZE * GROWTH, allowedMs);
  if (largeMs > allowedMs) throw wrong(`${smallMs} ms, and ${largeMs} ms for ${GROWTH} times as much`);
  return (largeMs * 1_048_576) / (SIZE * GROWTH);
}
