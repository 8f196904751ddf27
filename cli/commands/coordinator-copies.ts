/** `rex coordinator backup`, `restore` and `remove-standby`, and the options that name a backup. */
import type { CoordinatorSeed } from "#shared/net/seed.ts";
import { backUp, restore } from "../copies/backup.ts";
import { removeStandby, readSeed } from "../copies/standby.ts";
import { failure, usageFailure } from "../failure.ts";
import type { Session } from "../session.ts";
import type { CommandCall } from "./command.ts";
import { parseLocation } from "./location.ts";
import { optionText } from "./operands.ts";

interface CopyVerb {
  usage: string;
  /** The minimum and maximum number of operands. */
  operands: [number, number];
  options: string[];
  run: (session: Session, call: CommandCall) => Promise<void>;
}

export const COPY_VERBS: Record<string, CopyVerb> = {
  backup: {
    usage: "FILE",
    operands: [1, 1],
    options: [],
    run: (session, { operands: [file = ""] }) => backUp(session, file),
  },
  restore: {
    usage: "FILE [DATASERVICE] [--move | --force] [--location PLACE]",
    operands: [1, 2],
    options: ["move", "force", "location"],
    run: (session, call) => {
      const [[file = "", only], { move, force }] = [call.operands, call.options];
      if (move && force) throw failure("usage", "a move cannot be forced", "leave --force out");
      return restore(session, file, {
        only,
        isMoved: move === true,
        isForced: force === true,
        ...parseLocation(call, session),
      });
    },
  },
  "remove-standby": { usage: "", operands: [0, 0], options: [], run: removeStandby },
};

/** Runs the subcommand. Returns null if the call is none of these subcommands. */
export function runCopyVerb(
  { operands: [word = "", ...operands], options }: CommandCall,
  session: Session,
): Promise<void> | null {
  const verb = Object.hasOwn(COPY_VERBS, word) ? COPY_VERBS[word] : undefined;
  if (!verb) return null;
  const usage = `rex coordinator ${word} ${verb.usage}`.trim();
  const unrelated = Object.keys(options).find((option) => !verb.options.includes(option));
  const flag = unrelated?.replaceAll(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`);
  if (flag !== undefined)
    throw usageFailure(`${word} takes no --${flag}: it asks the running coordinator, like \`ls\``, usage);
  if (operands.length < verb.operands[0]) throw usageFailure("the file is missing", usage);
  if (operands.length > verb.operands[1]) throw usageFailure(`'${operands.at(-1)}' is one word too many`, usage);
  return verb.run(session, { operands, options });
}

/** Reads the backup file that `--from` or `--standby` names. Returns undefined if neither is given. */
export async function readSeedOption(
  call: CommandCall,
  session: Session,
  isSetup: boolean,
): Promise<CoordinatorSeed | undefined> {
  if (call.options["move"]) throw failure("usage", "--move belongs to 'coordinator restore'", "leave it out");
  const [from, standby] = [optionText(call, "from"), optionText(call, "standby")];
  if (from !== undefined && standby !== undefined)
    throw failure("usage", "--standby does what --from does", "leave --from out");
  const path = standby ?? from;
  return path === undefined
    ? undefined
    : readSeed(session, path, { isStandby: standby !== undefined, isChecked: isSetup });
}
