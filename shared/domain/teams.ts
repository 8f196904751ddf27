/**
 * Whether a webhook URL may be a Microsoft Teams workflow. The URL cannot prove it, because it looks like that of any
 * other Microsoft flow. A Teams workflow accepts any JSON, but displays only cards.
 */
export function mayBeTeams(url: string): boolean {
  return /^https:\/\/[^/]+\.(?:logic\.azure|api\.powerplatform|webhook\.office)\.com[:/]/i.test(url);
}

export const TEAMS_ADVICE =
  "If it leads to Microsoft Teams, nothing is shown there: create it with `--template teams`.";
