/** Types the commands of the manual's page on point-in-time recovery. */
import type { RestoreOutcome } from "#shared/domain/recovery.ts";
import { makeJob } from "../../../agent/os/job.ts";
import { shellQuote } from "#shared/domain/shell-words.ts";
import { example } from "../../support/harness/hosts/page.ts";
import { demoAccount } from "../../support/harness/postgres.ts";
import { QUICK_REX, runToEnd } from "../../support/harness/rex.ts";

const TIMEOUT_MS = 180_000;

/** In one shell of the server's account. Rejects at the first that fails. */
export async function type(blocks: string[], variables: Record<string, string> = {}): Promise<string> {
  const job = makeJob(await demoAccount(), AbortSignal.timeout(TIMEOUT_MS));
  return job.run(["bash", "-euc", blocks.join("\n")], variables);
}

/** The same in a shell of this account, which has run the console. */
export async function typeAsOperator(lines: string[], environment: Record<string, string> = {}): Promise<string> {
  const script = ["cd /", ...lines].join("\n");
  const { status, stdout, stderr } = await runToEnd("bash", ["-euc", script], { environment, timeoutMs: TIMEOUT_MS });
  if (status !== 0) throw new Error(`exit status ${status}: ${stdout}${stderr}`);
  return stdout;
}

/** The page's command, with the flags of a spare host. */
export async function restoreByThePage(time: string, directory: string, flags: string[]): Promise<RestoreOutcome> {
  const words = ["--json", "--agent-config", "/dev/null", "--run-as", "nobody", ...flags].map(shellQuote).join(" ");
  const rex = `rex() { ${shellQuote(process.execPath)} ${shellQuote(QUICK_REX)} "$@" ${words}; }`;
  return JSON.parse(
    await typeAsOperator([rex, example("recovery").text], { TIME: time, DIR: directory }),
  ) as RestoreOutcome;
}
