/** `why` and `validate`: what a failover would do now, and what would stop or hurt it. */
import { certificateFinding } from "../certificate.ts";
import { failure, usageFailure } from "../failure.ts";
import { withProgress } from "../progress.ts";
import { renderOutlook, renderReadiness } from "../render/readiness.ts";
import { clientOf, serviceOf, writeJson } from "../session.ts";
import { ORDINARY, usageOf, type CommandSpec } from "./command.ts";
import { expectNoOperands, parseName } from "./operands.ts";

/** Explains for each member what a failover would do with it. */
export const WHY: CommandSpec = {
  ...ORDINARY,
  name: "why",
  operands: "[MEMBER]",
  summary: "explain what a failover would do now with each member, or with one",
  details: ["The coordinator judges by the rules of a real failover. Nothing is changed."],
  example: "why db2",
  next: (before, members) => (before.length === 0 ? members : []),
  run: async ({ operands }, session) => {
    const [typed, extra] = operands;
    if (extra !== undefined) throw usageFailure(`'${extra}' is not understood after 'why ${typed}'`, usageOf(WHY));
    const name = typed === undefined ? null : parseName(typed, "the member");
    const asked = clientOf(session).readiness(serviceOf(session));
    const { findings: _, ready: __, ...outlook } = await withProgress(session, "asking the coordinator", asked);
    const members = outlook.members.filter(({ member }) => name === null || member === name);
    if (name !== null && members.length === 0 && outlook.members.length > 0) {
      const known = outlook.members.map(({ member }) => member).join(", ");
      throw failure("usage", `'${name}' is no member of '${outlook.dataservice}'`, `its members are ${known}`);
    }
    if (session.json) return writeJson(session, { ...outlook, members });
    session.screen.write(renderOutlook({ ...outlook, members }, session.screen.width()));
  },
};

/** Lists everything that would stop or hurt a failover. Its exit status is 0 only if nothing would. */
export const VALIDATE: CommandSpec = {
  ...ORDINARY,
  name: "validate",
  summary: "list what would stop or hurt a failover now, each with its remedy",
  details: [
    "The exit status is 0 if nothing would, otherwise 1. A script stops there.",
    "`rex agent --check` on a host looks at its server, disks and network more closely.",
  ],
  example: "validate",
  run: async (call, session) => {
    expectNoOperands(call, VALIDATE);
    const asked = Promise.all([
      clientOf(session).readiness(serviceOf(session)),
      certificateFinding(session.settings(), session.signal),
    ]);
    const [told, certificate] = await withProgress(session, "asking the coordinator", asked);
    const findings = certificate === null ? told.findings : [...told.findings, certificate];
    const readiness = { ...told, ready: findings.length === 0, findings };
    if (session.json) writeJson(session, readiness);
    else session.screen.write(renderReadiness(readiness, session.screen.width()));
    return readiness.ready ? 0 : 1;
  },
};
