import { usageFailure } from "../failure.ts";
import { withProgress } from "../progress.ts";
import { renderOperation, renderOperationDetails } from "../render/lists.ts";
import { getClient, requireService, writeJson } from "../session.ts";
import { COMMAND_DEFAULTS, formatUsage, type CommandSpec } from "./command.ts";
import { parseValue } from "./operands.ts";

/** Lists the operations, or shows one with its transcript. */
export const OPERATIONS: CommandSpec = {
  ...COMMAND_DEFAULTS,
  name: "operations",
  operands: "[N]",
  summary: "list the newest operations, or show number N with its transcript",
  example: "operations 7",
  options: [{ flags: "--all", summary: "list all that are kept, not the newest hundred" }],
  run: async ({ operands, options }, session) => {
    if (operands.length > 1)
      throw usageFailure(`'${operands[1]}' is not understood after 'operations'`, formatUsage(OPERATIONS));
    const [operand] = operands;
    const client = getClient(session);
    if (operand === undefined) {
      const request = options["all"]
        ? client.allOperations(requireService(session))
        : client.operations(requireService(session));
      const all = await withProgress(session, "asking the coordinator", request);
      if (session.json) return writeJson(session, { operations: all });
      return session.screen.write(all.map((operation) => `${renderOperation(operation)}\n`).join(""));
    }
    const op = parseValue("count", operand, "the operation");
    const details = await withProgress(
      session,
      "asking the coordinator",
      client.operation(requireService(session), op),
    );
    if (session.json) return writeJson(session, details);
    session.screen.write(renderOperationDetails(details));
  },
};
