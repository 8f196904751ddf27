/** The dataservice's valid tokens, as rows of the object's database. A row has the token's hash, never its text. */
import type { PresentedToken, TokenKind } from "./token.ts";

export interface StoredToken {
  id: string;
  kind: TokenKind;
  /** The host that an agent's token speaks for; null for people's tokens. */
  host: string | null;
  /** The name that people gave it. */
  label: string | null;
  sha256: string;
  createdWallMs: number;
  /** Of a join line's token, until an agent has polled with it. */
  expiresWallMs?: number;
  /** Until it has replaced the token `id`. It is made again from `seed` for each offer. */
  successorOf?: { id: string; seed: string };
}

interface TokenRow extends Record<string, SqlStorageValue> {
  id: string;
  kind: string;
  host: string | null;
  label: string | null;
  sha256: string;
  created_wall_ms: number;
  expires_wall_ms: number | null;
  replaces: string | null;
  seed: string | null;
}

export class TokenTable {
  readonly #sql: SqlStorage;

  constructor(sql: SqlStorage) {
    this.#sql = sql;
  }

  add(token: PresentedToken, owner: Pick<StoredToken, "host" | "label" | "successorOf">, wallMs: number): void {
    this.#sql.exec(
      "INSERT INTO tokens (id, kind, host, label, sha256, created_wall_ms, replaces, seed) VALUES (?, ?, ?, ?, ?, ?, ?, ?)",
      token.id,
      token.kind,
      owner.host,
      owner.label,
      token.sha256,
      wallMs,
      owner.successorOf?.id ?? null,
      owner.successorOf?.seed ?? null,
    );
  }

  /** Its successor ends with it: whoever held the token may have been given that. */
  remove(id: string): void {
    this.#sql.exec("DELETE FROM tokens WHERE id = ? OR replaces = ?", id, id);
  }

  /** A successor becomes a token of its own. */
  confirm(id: string): void {
    this.#sql.exec("UPDATE tokens SET replaces = NULL, seed = NULL WHERE id = ?", id);
  }

  setExpiry(id: string, wallMs: number | null): void {
    this.#sql.exec("UPDATE tokens SET expires_wall_ms = ? WHERE id = ?", wallMs, id);
  }

  successorOf(id: string): StoredToken | null {
    const [row] = this.#sql.exec<TokenRow>("SELECT * FROM tokens WHERE replaces = ?", id);
    return row ? tokenOf(row) : null;
  }

  /** Also those of successors. */
  idsOfAgents(): string[] {
    return this.#sql
      .exec<TokenRow>("SELECT id FROM tokens WHERE kind = 'agent'")
      .toArray()
      .map(({ id }) => id);
  }

  find(id: string): StoredToken | null {
    const [row] = this.#sql.exec<TokenRow>("SELECT * FROM tokens WHERE id = ?", id);
    return row ? tokenOf(row) : null;
  }

  /** Oldest first. A successor counts as the token that it replaces. */
  list(): StoredToken[] {
    return this.#sql
      .exec<TokenRow>("SELECT * FROM tokens WHERE replaces IS NULL ORDER BY created_wall_ms, id")
      .toArray()
      .map(tokenOf);
  }
}

function tokenOf(row: TokenRow): StoredToken {
  const { id, kind, host, label, sha256, created_wall_ms, expires_wall_ms, replaces, seed } = row;
  return {
    id,
    kind: kind as TokenKind,
    host,
    label,
    sha256,
    createdWallMs: created_wall_ms,
    ...(expires_wall_ms !== null && { expiresWallMs: expires_wall_ms }),
    ...(replaces !== null && seed !== null && { successorOf: { id: replaces, seed } }),
  };
}
