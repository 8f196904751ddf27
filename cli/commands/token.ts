import type { TokenSpec } from "#shared/protocol/api.ts";
import { failure, usageFailure } from "../failure.ts";
import { EXPIRES, JOIN, prepareJoinLines, showAgentToken } from "../join.ts";
import { withProgress } from "../progress.ts";
import { renderToken } from "../render/lists.ts";
import { getClient, requireService, writeJson, type Session } from "../session.ts";
import { COMMAND_DEFAULTS, formatUsage, type CommandCall, type CommandSpec } from "./command.ts";
import { optionText, parseId, parseName } from "./operands.ts";
import { isYes } from "../submit.ts";

const KINDS = ["operator", "viewer", "agent", "monitor"] as const;

/** Manages the tokens of a dataservice. */
export const TOKEN: CommandSpec = {
  ...COMMAND_DEFAULTS,
  name: "token",
  operands: `{create {${KINDS.join("|")}} | ls | revoke ID}`,
  summary: "create, list and revoke tokens",
  details: [
    "operator  reads and runs commands",
    "viewer    reads",
    "agent     polls for one host: create a second one, give it to the agent, then revoke the first",
    "monitor   reads all dataservices. There is one; the administrator gets it, and `rotate admin-token` ends it",
    "A new token is written to standard output, only once; a revoked one is refused at once.",
  ],
  example: "token create viewer --label grafana",
  options: [
    { flags: "--host <name>", summary: "the host that an agent's token belongs to" },
    { flags: "--label <text>", summary: "who owns an operator's or viewer's token, for the event log" },
    JOIN,
    EXPIRES,
  ],
  complete: ([action, ...more]) =>
    action === undefined ? ["create", "ls", "revoke"] : action === "create" && more.length === 0 ? KINDS : [],
  run: (call, session) => {
    const [action, word, ...extra] = call.operands;
    if (word !== "agent" && call.options["join"])
      throw usageFailure("--join belongs to `token create agent`", formatUsage(TOKEN));
    if (word !== "agent" && call.options["expires"])
      throw usageFailure("--expires belongs to `token create agent --join`", formatUsage(TOKEN));
    if (action === "ls" && word === undefined) return list(session);
    if (action === "create" && word !== undefined && extra.length === 0)
      return create(session, call, parseSpec(call, word));
    if (action === "revoke" && word !== undefined && extra.length === 0)
      return revoke(session, parseId(word, "the token"));
    throw usageFailure(`'${["token", ...call.operands].join(" ")}' is not understood`, formatUsage(TOKEN));
  },
};

function parseSpec(call: CommandCall, word: string): TokenSpec | "monitor" {
  const kind = KINDS.find((each) => each === word);
  const [host, label] = [optionText(call, "host"), optionText(call, "label")];
  if (!kind) throw failure("usage", `the kind is '${word}'`, `give one of ${KINDS.join(", ")}`);
  if (kind === "monitor") {
    if ((host ?? label) !== undefined)
      throw usageFailure("the monitor's token has no host and no label", formatUsage(TOKEN));
    return kind;
  }
  if (kind !== "agent") {
    if (host !== undefined)
      throw failure("usage", `--host is '${host}'`, `leave it out: ${kind} tokens belong to no host`);
    return { kind, ...(label === undefined ? {} : { label }) };
  }
  if (label !== undefined)
    throw failure("usage", `--label is '${label}'`, "leave it out: an agent's token is named after its host");
  if (host === undefined) throw failure("usage", "--host is missing", "name the host that the agent runs on");
  return { kind, host: parseName(host, "the host") };
}

async function create(session: Session, call: CommandCall, spec: TokenSpec | "monitor"): Promise<void> {
  if (spec === "monitor") {
    const token = await withProgress(session, "asking the coordinator", getClient(session).monitorToken());
    return session.json ? writeJson(session, { kind: spec, token }) : session.screen.write(`${token}\n`);
  }
  const dataservice = requireService(session);
  const joiner = await prepareJoinLines(call, session);
  const created = await withProgress(session, "creating the token", getClient(session).createToken(dataservice, spec));
  const remark = `Token ${created.id} created. It is shown this once:\n`;
  if (spec.kind === "agent") {
    const join = await joiner?.({ dataservice, host: spec.host, token: created.token });
    return showAgentToken(session, created, { join, remark });
  }
  if (session.json) return writeJson(session, created);
  session.screen.note(remark);
  session.screen.write(`${created.token}\n`);
}

async function list(session: Session): Promise<void> {
  const tokens = await withProgress(
    session,
    "asking the coordinator",
    getClient(session).tokens(requireService(session)),
  );
  if (session.json) return writeJson(session, { tokens });
  session.screen.write(tokens.map((token) => `${renderToken(token)}\n`).join(""));
}

/**
 * Warns before a host's last token is revoked, and asks at a terminal. Scripts only get the warning, so that they can
 * still revoke a stolen host's token unattended.
 */
async function warnOfLastToken(session: Session, id: string): Promise<void> {
  const tokens = await withProgress(
    session,
    "asking the coordinator",
    getClient(session).tokens(requireService(session)),
  );
  const host = tokens.find((token) => token.id === id)?.host;
  if (!host || tokens.some((token) => token.host === host && token.id !== id)) return;
  const { ask, note } = session.screen;
  note(
    `WARNING: this is the last token of ${host}, which is shut out without it. If it is the primary, AUTOMATIC starts a failover.\n`,
  );
  if (!ask || session.json || session.isAssumingYes || isYes(await ask("Do you want to continue? (y/n)> "))) return;
  throw failure(
    "not-confirmed",
    "the token was not revoked",
    `to rotate it, first run \`token create agent --host ${host}\``,
  );
}

async function revoke(session: Session, id: string): Promise<void> {
  await warnOfLastToken(session, id);
  await withProgress(session, "revoking the token", getClient(session).revokeToken(requireService(session), id));
  if (session.json) return writeJson(session, { revoked: id });
  session.screen.write(`Token ${id} revoked\n`);
}
