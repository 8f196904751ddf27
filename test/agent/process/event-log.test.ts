import { expect, test } from "vitest";
import { logEvent } from "../../../agent/process/log.ts";
import type { MemberLogEvent } from "#shared/core/member/state.ts";

function lineOf(reason: MemberLogEvent): { level: string; text: string } | undefined {
  const lines: { level: string; text: string }[] = [];
  const at = (level: string) => (_data: unknown, text?: string) => void lines.push({ level, text: text ?? "" });
  logEvent({ debug: at("debug"), info: at("info"), warn: at("warn"), error: at("error") }, reason);
  return lines[0];
}

test.each([
  [["db3"], "db3 has not promised; start its agent in time"],
  [["db2", "db3"], "db2, db3 have not promised; start their agents in time"],
])("the agent's log says whose promise is missing (%s), and what that will mean when", (of, who) => {
  expect(lineOf({ kind: "promise-missing", epoch: 4, of, leftMs: 2_830 })).toEqual({
    level: "warn",
    text: `the right to write ends in 3 s, and the server is then closed until the coordinator answers: ${who}, or bring the coordinator back`,
  });
});
