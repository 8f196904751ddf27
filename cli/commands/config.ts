/** `config`: shows, changes and reverts the configuration that all database servers share. */
import { normalizeConfigName } from "#shared/domain/config-rules.ts";
import type { Config } from "#shared/protocol/config.ts";
import { failure, usageFailure } from "../failure.ts";
import { submitAndFollow } from "../submit.ts";
import { withProgress } from "../progress.ts";
import { formatTable } from "../render/columns.ts";
import { renderConfig, renderRules } from "../render/config.ts";
import { readRules } from "../rules-file.ts";
import { getClient, requireService, type Session, writeJson } from "../session.ts";
import { type CommandCall, type CommandSpec, COMMAND_DEFAULTS } from "./command.ts";
import { DIFFERENCE_VERBS } from "./config-diff.ts";
import { findClosestMatch, parsePairs } from "./operands.ts";

/** A subcommand of `config`. `run` receives the operands that follow it. */
interface ConfigVerb extends Pick<CommandSpec, "operands" | "summary" | "details" | "example"> {
  run: (call: CommandCall, session: Session) => Promise<number | void>;
}

/** In `config reset`, this name stands for all common lines of pg_hba.conf. */
const HBA = "hba";

const VERBS: Record<string, ConfigVerb> = {
  set: {
    operands: "set NAME VALUE [NAME VALUE ...]",
    summary: "change settings on all servers",
    details: [
      "Give the plain value, without the quotes of a configuration file. NAME=VALUE is understood too.",
      "A setting that a server reads only at its start needs --restart.",
    ],
    example: "config set work_mem 64MB timezone Europe/Berlin",
    run: (call, session) => {
      const pairs = parsePairs(call.operands);
      if (!pairs?.length) throw verbUsageFailure("set", "a name or a value is missing");
      return change(call, session, { settings: byName(pairs) });
    },
  },
  reset: {
    operands: "reset NAME [NAME ...]",
    summary: "remove settings, so that each host's own files apply again",
    details: ["`config reset hba` removes the lines that `config hba` has put into pg_hba.conf."],
    example: "config reset work_mem",
    run: (call, session) => {
      if (call.operands.length === 0) throw verbUsageFailure("reset", "a name is missing");
      const names = call.operands.filter((name) => name !== HBA);
      const settings = byName(names.map((name) => [name, null]));
      return change(call, session, { settings, ...(names.length < call.operands.length && { hba: [] }) });
    },
  },
  hba: {
    operands: "hba [FILE]",
    summary: "replace the common lines of pg_hba.conf by those of FILE, or print them",
    details: [
      "They are placed below the agent's own lines, so they cannot keep an agent or a replica out. - is standard input.",
      "To add a line: `rex config hba > rules`, edit that file, `rex config hba rules`.",
    ],
    example: "config hba rules.conf",
    run: async (call, session) => {
      const [path, extra] = call.operands;
      if (extra !== undefined) throw verbUsageFailure("hba", `'${extra}' is not understood`);
      // If no dataservice is selected, this throws, and `runCommand` runs the command again with the coordinator's only
      // one. That must happen before the file is read, because a pipe can be read only once.
      requireService(session);
      if (path !== undefined) return change(call, session, { hba: await readRules(path) });
      const { hba } = await fetchConfig(session);
      return session.json ? writeJson(session, { hba }) : session.screen.write(renderRules(hba));
    },
  },
  undo: {
    operands: "undo",
    summary: "bring back the configuration from before the last change",
    details: ["It is tried and applied like any other change. A second `config undo` brings the change back."],
    example: "config undo",
    run: (call, session) => {
      if (call.operands.length > 0) throw verbUsageFailure("undo", `'${call.operands[0]}' is not understood`);
      return submitAndFollow(session, {
        label: "config undo",
        command: { command: "config-undo", ...parseRestart(call) },
      });
    },
  },
  ...DIFFERENCE_VERBS,
};

export const CONFIG: CommandSpec = {
  ...COMMAND_DEFAULTS,
  name: "config",
  operands: "[set | reset | hba | undo | diff] ...",
  summary: "show or change the configuration of all database servers",
  details: [
    "",
    ...formatTable(Object.entries(VERBS).map(([verb, { summary }]) => [verb, summary])),
    "",
    "A change is first tried on every host. Then one replica gets it, then the others, and the primary last. Each must accept a",
    "login and replicate. After a failure or `cancel` the former version is put back. `help config set` says more.",
  ],
  example: "config set work_mem 64MB",
  options: [{ flags: "--restart", summary: "restart servers where a setting needs it; the primary's by a switch" }],
  complete: (before) => (before.length === 0 ? Object.keys(VERBS) : []),
  findSubcommand: (word) => findVerb(word) ?? null,
  run: async ({ operands: [word, ...operands], options }, session) => {
    if (word === undefined) {
      const config = await fetchConfig(session);
      if (session.json) return writeJson(session, config);
      session.screen.write(renderConfig(config));
      return warnOfOverrides(session, config);
    }
    const verb = findVerb(word);
    if (verb) return verb.run({ operands, options }, session);
    const suggestion = findClosestMatch(word.toLowerCase(), Object.keys(VERBS));
    const remedy = suggestion === null ? "`help config` lists what can follow" : `did you mean '${suggestion}'?`;
    throw failure("usage", `'${word}' is not understood after 'config'`, remedy);
  },
};

/**
 * Warns of settings that a host overrides. A member can have the newest version of the configuration and still use
 * another value.
 */
async function warnOfOverrides(session: Session, { settings, change: underWay }: Config): Promise<void> {
  if (underWay || Object.keys(settings).length === 0) return;
  const { members } = await getClient(session).differences(requireService(session));
  const differing = members.flatMap(({ differences }) => differences ?? []).filter(({ isPassing }) => !isPassing);
  const names = Object.keys(settings).filter((name) => differing.some((each) => each.name === name));
  if (names.length === 0) return;
  session.screen.note(
    `Not every server has this value of ${names.join(", ")}: \`config diff\` shows which. Look there for an ALTER SYSTEM, a SET GLOBAL or a later line.\n`,
  );
}

function findVerb(word: string): ConfigVerb | undefined {
  return Object.hasOwn(VERBS, word.toLowerCase()) ? VERBS[word.toLowerCase()] : undefined;
}

function verbUsageFailure(verb: string, what: string): Error {
  return usageFailure(what, `config ${VERBS[verb]?.operands}`);
}

function byName<T>(pairs: [name: string, value: T][]): Record<string, T> {
  const names = pairs.map(([name]) => normalizeConfigName(name));
  const duplicate = names.find((name, index) => names.indexOf(name) < index);
  if (duplicate !== undefined) throw failure("usage", `${duplicate} is given twice`, "give it once");
  return Object.fromEntries(pairs.map(([name, value]) => [normalizeConfigName(name), value]));
}

function parseRestart({ options }: CommandCall): { restart: boolean } {
  return { restart: options["restart"] === true };
}

function change(
  call: CommandCall,
  session: Session,
  edit: { settings?: Record<string, string | null>; hba?: string[] },
): Promise<void> {
  return submitAndFollow(session, { label: "config", command: { command: "config", ...edit, ...parseRestart(call) } });
}

function fetchConfig(session: Session): Promise<Config> {
  return withProgress(session, "asking the coordinator", getClient(session).config(requireService(session)));
}
