/** Renders a failure for people and for scripts. */
import { withoutSecrets } from "#shared/domain/secret-text.ts";
import type { FailureParts } from "../failure.ts";
import { plain } from "./text.ts";

/** `ERROR: detail (code)`, and below it the remedy. Ends in a newline. */
export function renderFailure(parts: FailureParts): string {
  const { code, detail, remedy } = told(parts);
  const advice = remedy === "" ? "" : `  ${plain(remedy)}\n`;
  return `ERROR: ${plain(detail)} (${code})\n${advice}`;
}

/** Renders the failure as one line of JSON. */
export function renderFailureJson(parts: FailureParts): string {
  return `${JSON.stringify({ error: told(parts) })}\n`;
}

/** Removes secrets: a token may have been typed in the wrong place, and no message may repeat it. */
function told(parts: FailureParts): FailureParts {
  return { ...parts, detail: withoutSecrets(parts.detail), remedy: withoutSecrets(parts.remedy) };
}
