/** Renders a failure for people and for scripts. */
import { redactSecrets } from "#shared/domain/secret-text.ts";
import type { FailureParts } from "../failure.ts";
import { sanitize } from "#shared/domain/sanitize.ts";

/** `ERROR: detail (code)`, and below it the remedy. Ends in a newline. */
export function renderFailure(parts: FailureParts): string {
  const { code, detail, remedy } = redact(parts);
  const advice = remedy === "" ? "" : `  ${sanitize(remedy)}\n`;
  return `ERROR: ${sanitize(detail)} (${code})\n${advice}`;
}

/** Renders the failure as one line of JSON. */
export function renderFailureJson(parts: FailureParts): string {
  return `${JSON.stringify({ error: redact(parts) })}\n`;
}

/** Removes secrets: a token may have been typed in the wrong place, and no message may repeat it. */
function redact(parts: FailureParts): FailureParts {
  return { ...parts, detail: redactSecrets(parts.detail), remedy: redactSecrets(parts.remedy) };
}
