/**
 * Saves the hidden collations of `character_set_client` and `character_set_results`. The variables do not show them,
 * and only SET NAMES sets them. The results' collation appears in column definitions, and on MariaDB parameters get the
 * client's collation. Spec: KEEP-1
 */
import { asBytes, assignment, OWN_VARIABLE, type MysqlQueries, quoteIdentifier, type TextRow } from "./queries.ts";

/** SET NAMES rejects these character sets, so they always have their default collation. */
const NOT_FOR_CLIENTS = /^(?:ucs2|utf16|utf16le|utf32)$/;
/**
 * The parameter block of a COM_STMT_EXECUTE: an empty NULL bitmap, new_params_bind_flag, the type
 * MYSQL_TYPE_VAR_STRING, and the value "a".
 */
const ONE_STRING_PARAMETER = [0, 1, 0xfd, 0, 1, 0x61];

export interface CharacterSets {
  client: string;
  results: string | null;
  /** The character_set field from the column definition of a text column. */
  resultsCollationId: number;
}

/**
 * Returns the assignments that restore `character_set_client` and `character_set_results`. `collation_connection` must
 * be assigned after them. As a side effect, this function changes `collation_connection` in the session.
 */
export async function queryCharacterSets(queries: MysqlQueries, sets: CharacterSets): Promise<string[]> {
  const { client, results, resultsCollationId } = sets;
  const [clientAssignment, resultsAssignment] = [
    assignment("character_set_client", client),
    assignment("character_set_results", results),
  ];
  const [, collationResult] = await queries.query(
    "the reading of a collation",
    results === null || NOT_FOR_CLIENTS.test(results)
      ? []
      : [`SET collation_connection = ${resultsCollationId}`, `SELECT ${asBytes("@@collation_connection")} LIMIT 1`],
  );
  const resultsCollation = collationResult?.rows[0]?.[0];
  const [collation, defaultCollation] = queries.dialect.isMariadb ? await queryClientCollation(queries) : [];
  // Each variable has the collation of the latest SET NAMES, or its default collation if it was assigned directly since
  // then. A column definition may report an older collation instead of a UCA 14 one, so only a difference from the
  // default counts.
  if (collation && collation !== defaultCollation)
    return [
      buildSetNames(client, collation),
      ...(results === client && resultsCollation !== defaultCollation ? [] : [resultsAssignment]),
    ];
  return results && resultsCollation
    ? [buildSetNames(results, resultsCollation), clientAssignment]
    : [clientAssignment, resultsAssignment];
}

function buildSetNames(characterSet: string, collation: string): string {
  return `NAMES ${characterSet} COLLATE ${quoteIdentifier(collation)}`;
}

/**
 * Returns the client's collation and the default collation of its character set. The row is empty if no statement can
 * be prepared.
 */
async function queryClientCollation(queries: MysqlQueries): Promise<TextRow> {
  // With `character_set_connection` equal to the client's, the parameter is not converted and keeps its collation.
  const sql = `SET @${OWN_VARIABLE} = ?`;
  const read = `SELECT ${asBytes(`COLLATION(@${OWN_VARIABLE})`)}, ${asBytes("@@collation_connection")} LIMIT 1`;
  await queries.query("SET", ["SET character_set_connection = @@character_set_client"]);
  const [, result] = await queries.tryPreparedQuery(sql, [read], ONE_STRING_PARAMETER);
  return result?.rows[0] ?? [];
}
