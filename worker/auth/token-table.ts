/** The dataservice's valid tokens, as rows of the object's database. A row has the token's hash, never its text. */
import type { PresentedToken, TokenKind } from "./token.ts";

export interface StoredToken {
  id: string;
  kind: TokenKind;
  /** The host that an agent token belongs to. It is null for operator and viewer tokens. */
  host: string | null;
  /** An optional name that the token's creator chose. */
  label: string | null;
  sha256: string;
  createdWallMs: number;
  /** Set only on the token of a join line, until an agent has polled with it. */
  expiresWallMs?: number;
  /**
   * Set on a successor: a new agent token that is waiting to replace the token `id`. The successor's text is derived
   * again from `seed` each time it is offered to the agent.
   */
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
  /** The agents' tokens by id, or null until they are read. Every poll needs them, so they are kept in memory. */
  #cachedAgents: Map<string, StoredToken> | null = null;

  constructor(sql: SqlStorage) {
    this.#sql = sql;
  }

  add(token: PresentedToken, owner: Pick<StoredToken, "host" | "label" | "successorOf">, wallMs: number): void {
    this.#write(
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

  /**
   * Removes a token, and any new token that is waiting to replace it. Whoever held the old token may already have
   * received the new one. Spec: TOKEN-8
   */
  remove(id: string): void {
    this.#write("DELETE FROM tokens WHERE id = ? OR replaces = ?", id, id);
  }

  /** Turns a token that was waiting to replace another into an ordinary token. */
  confirm(id: string): void {
    this.#write("UPDATE tokens SET replaces = NULL, seed = NULL WHERE id = ?", id);
  }

  setExpiry(id: string, wallMs: number | null): void {
    this.#write("UPDATE tokens SET expires_wall_ms = ? WHERE id = ?", wallMs, id);
  }

  successorOf(id: string): StoredToken | null {
    return [...this.#readAgents().values()].find(({ successorOf }) => successorOf?.id === id) ?? null;
  }

  /** Returns the ids of all agent tokens, including those that are waiting to replace another. */
  listAgentTokenIds(): string[] {
    return [...this.#readAgents().keys()];
  }

  find(id: string): StoredToken | null {
    const agent = this.#readAgents().get(id);
    if (agent) return agent;
    const [row] = this.#sql.exec<TokenRow>("SELECT * FROM tokens WHERE id = ?", id);
    return row ? rowToToken(row) : null;
  }

  /**
   * Lists the tokens, oldest first. A token that is waiting to replace another is left out, because the two count as
   * one.
   */
  list(): StoredToken[] {
    return this.#sql
      .exec<TokenRow>("SELECT * FROM tokens WHERE replaces IS NULL ORDER BY created_wall_ms, id")
      .toArray()
      .map(rowToToken);
  }

  dropCache(): void {
    this.#cachedAgents = null;
  }

  #readAgents(): Map<string, StoredToken> {
    this.#cachedAgents ??= new Map(
      this.#sql
        .exec<TokenRow>("SELECT * FROM tokens WHERE kind = 'agent'")
        .toArray()
        .map((row) => [row.id, rowToToken(row)]),
    );
    return this.#cachedAgents;
  }

  #write(statement: string, ...bindings: (string | number | null)[]): void {
    this.dropCache();
    this.#sql.exec(statement, ...bindings);
  }
}

function rowToToken(row: TokenRow): StoredToken {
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
