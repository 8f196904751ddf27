/** The subcommands of `config` that compare the configuration of the members' servers. */
import { buildAllowance } from "#shared/domain/differences.ts";
import type { Differences } from "#shared/protocol/differences.ts";
import { failure, usageFailure } from "../failure.ts";
import { poll } from "../poll.ts";
import { withProgress } from "../progress.ts";
import { renderDifferences } from "../render/differences.ts";
import { getClient, requireService, type Session, writeJson } from "../session.ts";
import type { CommandCall } from "./command.ts";
import { findClosestMatch, parseName } from "./operands.ts";
import { isFailingDifference } from "#shared/protocol/listing-text.ts";
import { sanitize } from "#shared/domain/sanitize.ts";

const POLL_INTERVAL_MS = 200;
/**
 * The longest wait for the members to report their configuration. The coordinator normally stops waiting for them
 * sooner, unless other clients keep requesting checks.
 */
const MAX_WAIT_MS = 30_000;

export const DIFFERENCE_VERBS = {
  diff: {
    operands: "diff",
    summary: "list how each member's configuration differs from the primary's; exits with 1 if clients would notice",
    details: [],
    example: "config diff",
    run: diff,
  },
  "allow-difference": {
    operands: "allow-difference NAME [MEMBER]",
    summary: "declare a difference as intended, between all members or for one",
    details: [],
    example: "config allow-difference work_mem db3",
    run: (call: CommandCall, session: Session) => changeAllowance(call, session, "allow-difference"),
  },
  "forbid-difference": {
    operands: "forbid-difference NAME [MEMBER]",
    summary: "take back what allow-difference has declared",
    details: [],
    example: "config forbid-difference work_mem db3",
    run: (call: CommandCall, session: Session) => changeAllowance(call, session, "forbid-difference"),
  },
};

async function diff({ operands }: CommandCall, session: Session): Promise<number> {
  if (operands.length > 0)
    throw usageFailure(`'${operands.join(" ")}' is not understood after 'config diff'`, "config diff");
  const found = await withProgress(session, "reading the members' configuration", fetchFreshDifferences(session));
  const replicas = found.members.filter(({ member }) => member !== found.primary);
  const isUnknown =
    found.members.some(({ unread }) => unread !== "") || replicas.some(({ differences }) => !differences);
  const isAlike =
    !isUnknown &&
    !replicas.some((each) => each.differences?.some((difference) => isFailingDifference(each, difference)));
  if (session.json) writeJson(session, { ...found, isAlike });
  else session.screen.write(renderDifferences(found));
  return isAlike ? 0 : 1;
}

async function fetchFreshDifferences(session: Session): Promise<Differences> {
  const [client, service] = [getClient(session), requireService(session)];
  const endMs = performance.now() + MAX_WAIT_MS;
  await client.requestChecks(service);
  return poll(() => client.differences(service), {
    until: ({ members }) => !members.some(({ isPending }) => isPending),
    intervalMs: POLL_INTERVAL_MS,
    endMs,
    signal: session.signal,
  });
}

async function changeAllowance(
  { operands }: CommandCall,
  session: Session,
  verb: `${"allow" | "forbid"}-difference`,
): Promise<void> {
  const [typed = "", host, extra] = operands;
  if (!/^[^\s,]{1,200}$/.test(typed) || extra !== undefined)
    throw usageFailure(
      `'config ${verb}' takes a name as \`config diff\` shows it`,
      `config ${DIFFERENCE_VERBS[verb].operands}`,
    );
  const [client, service] = [getClient(session), requireService(session)];
  const member = host === undefined ? null : parseName(host, "the member");
  const name = typed.includes(":") ? typed : typed.toLowerCase().replaceAll("-", "_");
  const entry = buildAllowance(name, member);
  const { allowed, members } = await withProgress(session, "asking the coordinator", client.differences(service));
  const isAllowing = verb === "allow-difference";
  // Without a member, `forbid-difference` also removes the allowances of individual members.
  const hosts = isAllowing || member !== null ? [member] : [null, ...members.map((each) => each.member)];
  const named = new Set(hosts.map((each) => buildAllowance(name, each).toLowerCase()));
  const others = allowed.filter((each) => !named.has(each.toLowerCase()));
  if (!isAllowing && others.length === allowed.length)
    throw failure("usage", `'${entry}' is not allowed to differ`, `allowed are: ${allowed.join(", ") || "none"}`);
  if (isAllowing && member !== null && !members.some((each) => each.member === member))
    throw failure(
      "usage",
      `'${member}' is not a member of '${service}'`,
      `its members are ${members.map((each) => each.member).join(", ")}`,
    );
  const change = { allowedDifferences: isAllowing ? [...others, entry] : others };
  const settings = await withProgress(session, "asking the coordinator", client.changeSettings(service, change));
  if (session.json) return writeJson(session, { allowed: settings.allowedDifferences });
  const where = member === null ? "between members" : `on ${member}`;
  session.screen.write(`${sanitize(name)} ${isAllowing ? "may" : "may no longer"} differ ${where}\n`);
  const differing = members.flatMap(({ differences }) => differences ?? []).map((each) => each.name.toLowerCase());
  if (!isAllowing || differing.includes(name.toLowerCase())) return;
  const suggestion = findClosestMatch(name.toLowerCase(), differing);
  session.screen.note(
    `No such difference is known at present${suggestion === null ? "" : `: did you mean '${sanitize(suggestion)}'?`}\n`,
  );
}
