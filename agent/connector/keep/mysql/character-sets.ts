/**
 * Saves the hidden collations of `character_set_client` and `character_set_results`. The variables do not show them,
 * and only SET NAMES sets them. The results' collation appears in column definitions, and on MariaDB parameters get the
 * client's collation. Spec: KEEP-1
 */
import { asBytes, assignment, OWN_VARIABLE, type Questions, quoted, type Row } from "./questions.ts";

/** SET NAMES rejects these character sets, so they always have their default collation. */
const NOT_FOR_CLIENTS = /^(?:ucs2|utf16|utf16le|utf32)$/;
/**
 * The parameter block of a COM_STMT_EXECUTE: an empty NULL bitmap, new_params_bind_flag, the type
 * MYSQL_TYPE_VAR_STRING, and the value "a".
 */
const ONE_TEXT = [0, 1, 0xfd, 0, 1, 0x61];

export interface CharacterSets {
  client: string;
  results: string | null;
  /** The character_set field from the column definition of a text column. */
  resultsCollationId: number;
}

/**
 * Returns the assignments that restore both variables. `collation_connection` must be assigned after them. This
 * function changes that setting in the session.
 */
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
  // Each variable has the collation of the latest SET NAMES, or its default collation if it was assigned directly since
  // then. A column definition may report an older collation instead of a UCA 14 one, so only a difference from the
  // default counts.
  if (collation && collation !== usual)
    return [namesOf(client, collation), ...(results === client && resultsCollation !== usual ? [] : [ofResults])];
  return results && resultsCollation ? [namesOf(results, resultsCollation), ofClient] : [ofClient, ofResults];
}

function namesOf(characterSet: string, collation: string): string {
  return `NAMES ${characterSet} COLLATE ${quoted(collation)}`;
}

/**
 * Returns the client's collation and the default collation of its character set. The row is empty if no statement can
 * be prepared.
 */
async function askClientCollation(questions: Questions): Promise<Row> {
  // With `character_set_connection` equal to the client's, the parameter is not converted and keeps its collation.
  const sql = `SET @${OWN_VARIABLE} = ?`;
  const read = `SELECT ${asBytes(`COLLATION(@${OWN_VARIABLE})`)}, ${asBytes("@@collation_connection")} LIMIT 1`;
  await questions.ask("SET", ["SET character_set_connection = @@character_set_client"]);
  const [, reply] = await questions.attemptPrepared(sql, [read], ONE_TEXT);
  return reply?.rows[0] ?? [];
}
