/** A workflow of Teams has the address of any other Microsoft flow. It accepts all JSON, and shows only cards. */
export function mayBeTeams(url: string): boolean {
  return /^https:\/\/[^/]+\.(?:logic\.azure|api\.powerplatform|webhook\.office)\.com[:/]/i.test(url);
}

export const TEAMS_ADVICE =
  "If it leads to Microsoft Teams, nothing is shown there: create it with `--template teams`.";
