/** What `backup restore` makes of its words before it looks at any backup. */
import { expect, test } from "vitest";
import { runArgs } from "../../../cli/run.ts";
import { createSessionState, type Screen } from "../../../cli/session.ts";

async function backup(...words: string[]): Promise<{ status: number; said: string }> {
  let said = "";
  const print = (text: string) => (said += text);
  const screen = { write: print, note: print } as unknown as Screen;
  const how = { input: "command-line", signal: new AbortController().signal } as const;
  const status = await runArgs(
    { screen, state: createSessionState(), environment: {}, flags: {} },
    ["backup", ...words],
    how,
  );
  return { status, said };
}

const restore = (to: string, ...more: string[]) =>
  backup("restore", "--to", to, "--into", "/var/tmp/recovered", "--agent-config", "/dev/null", ...more);

test.each([
  ["2025-03-14 09:26 CET", "2025-03-14 08:26:00 UTC"],
  ["2025/03/14 01:26:53 PM UTC", "2025-03-14 13:26:53 UTC"],
  ["2025-03-14 08:26:53.042", "2025-03-14 08:26:53.042 UTC"],
  ["2025-03-14 09:26:53.042117+01", "2025-03-14 08:26:53.042117 UTC"],
])("the restore time '%s' is echoed as %s", async (typed, understood) => {
  const { said } = await restore(typed);
  expect(said).toContain(`COMMITTED BEFORE ${understood}\n`);
  expect(said).toContain("give --stanza");
});

test.each([
  [["04/03/27"], "(usage)"],
  [["2025-03-14 09:26 IST"], "give an offset such as +01:00"],
  [["2025-10-26 02:30 Europe/Berlin"], "twice"],
  [["2099-01-01 00:00"], "in the future"],
  [["2025-03-14", "09:26"], "in quotes"],
  [["latest", "--detach"], "--detach does not apply"],
])(
  "a restore from a backup with the target --to %j is refused, and the error says why",
  async ([to = "", ...more], why) => {
    expect(await restore(to, ...more)).toMatchObject({ status: 1, said: expect.stringContaining(why) });
  },
);

test("`backup` rejects an option that belongs to restore", async () => {
  expect(await backup("--to", "latest")).toMatchObject({ status: 1, said: expect.stringContaining("belongs to") });
});
