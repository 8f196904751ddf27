/**
 * `character_set_client` and `character_set_results` have collations, which they do not show and only SET NAMES sets. Results are
 * described with theirs, and on MariaDB parameters have the client's. Spec: KEEP-1
 */
import { asBytes, assignment, OWN_VARIABLE, type Questions, quoted, type Row } from "./questions.ts";

/** SET NAMES does not take them, so they have their default collation. */
const NOT_FOR_CLIENTS = /^(?:ucs2|utf16|utf16le|utf32)$/;
/** No NULL, a new type, which is a string, and the value "a". */
const ONE_TEXT = [0, 1, 0xfd, 0, 1, 0x61];

export interface CharacterSets {
  client: string;
  results: string | null;
  /** From the definition of a column of text. */
  resultsCollationId: number;
}

/** The assignments that restore both; `collation_connection` must follow them. It changes that setting. */
export async function askCharacterSets(questions: Questions, sets: CharacterSets): Promise<string[]> {
  const { client, results, resultsCollationId } = sets;
  const [ofClient, ofResults] = [
    assignment("character_set_client", client),
    assignment("character_set_results", results),
  ];
  const [, named] = await questions.ask(
    "the reading of a collation",
    results === null || NOT_FOR_CLIENTS.test(results)
      ? []
      : [`SET collation_connection = ${resultsCollationId}`, `SELECT ${asBytes("@@collation_connection")} LIMIT 1`],
  );
  const resultsCollation = named?.rows[0]?.[0];
  const [collation, usual] = questions.dialect.isMariadb ? await askClientCollation(questions) : [];
  // Each has the collation of the latest SET NAMES, or the default if it was set by name since. A definition may name an older collation
  // in place of one of UCA 14, so only that difference counts.
  if (collation && collation !== usual)
    return [namesOf(client, collation), ...(results === client && resultsCollation !== usual ? [] : [ofResults])];
  return results && resultsCollation ? [namesOf(results, resultsCollation), ofClient] : [ofClient, ofResults];
}

function namesOf(characterSet: string, collation: string): string {
  return `NAMES ${characterSet} COLLATE ${quoted(collation)}`;
}

/** That collation, and the default of its character set. Neither if no statement can be prepared. */
async function askClientCollation(questions: Questions): Promise<Row> {
  // The parameter is then not converted.
  const sql = `SET @${OWN_VARIABLE} = ?`;
  const read = `SELECT ${asBytes(`COLLATION(@${OWN_VARIABLE})`)}, ${asBytes("@@collation_connection")} LIMIT 1`;
  await questions.ask("SET", ["SET character_set_connection = @@character_set_client"]);
  const [, reply] = await questions.attemptPrepared(sql, [read], ONE_TEXT);
  return reply?.rows[0] ?? [];
}
