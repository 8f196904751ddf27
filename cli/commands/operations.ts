import { usageFailure } from "../failure.ts";
import { withProgress } from "../progress.ts";
import { renderOperation, renderOperationWhole } from "../render/lists.ts";
import { clientOf, serviceOf, writeJson } from "../session.ts";
import { ORDINARY, usageOf, type CommandSpec } from "./command.ts";
import { parseValue } from "./operands.ts";

/** Lists the operations, or shows one with its transcript. */
export const OPERATIONS: CommandSpec = {
  ...ORDINARY,
  name: "operations",
  operands: "[N]",
  summary: "list the newest operations, or show number N with its transcript",
  example: "operations 7",
  options: [{ flags: "--all", summary: "list all that are kept, not the newest hundred" }],
  run: async ({ operands, options }, session) => {
    if (operands.length > 1)
      throw usageFailure(`'${operands[1]}' is not understood after 'operations'`, usageOf(OPERATIONS));
    const [wanted] = operands;
    const client = clientOf(session);
    if (wanted === undefined) {
      const asked = options["all"] ? client.allOperations(serviceOf(session)) : client.operations(serviceOf(session));
      const all = await withProgress(session, "asking the coordinator", asked);
      if (session.json) return writeJson(session, { operations: all });
      return session.screen.write(all.map((operation) => `${renderOperation(operation)}\n`).join(""));
    }
    const op = parseValue("count", wanted, "the operation");
    const one = await withProgress(session, "asking the coordinator", client.operation(serviceOf(session), op));
    if (session.json) return writeJson(session, one);
    session.screen.write(renderOperationWhole(one));
  },
};
