/**
 * Serializes and parses a copy as a stream of JSON. A Cloudflare isolate has 128 MB for the Worker and all its objects,
 * so a copy is held in memory only once, as rows, and never as one string.
 */
import { type Copy, MAX_COPY_BYTES, zCopy } from "#shared/protocol/copies.ts";
import { redactSecrets } from "#shared/domain/secret-text.ts";
import { type RpcResult, refuse } from "../rpc-result.ts";

const CHUNK_CHARS = 65_536;
/** The nesting depth of a value in a row, which is the deepest part of a copy. */
const MAX_DEPTH = 5;

/** Returns the copy as a stream, or a refusal if it is larger than any coordinator would accept. */
export function streamCopy(copy: Copy): RpcResult<ReadableStream<Uint8Array>> {
  let bytes = 0;
  for (const chunk of serializeCopy(copy)) bytes += chunk.length;
  if (bytes > MAX_COPY_BYTES) {
    const detail = `a copy of '${copy.dataservice}' would have ${bytes} bytes, and may have ${MAX_COPY_BYTES}: \`webhook ls\` shows whose deliveries have piled up; delete that webhook`;
    return refuse("payload-too-large", detail);
  }
  const chunks = serializeCopy(copy);
  const value = new ReadableStream<Uint8Array>({
    pull(stream) {
      const next = chunks.next();
      if (next.done) stream.close();
      else stream.enqueue(next.value);
    },
  });
  return { ok: true, value };
}

function* serializeCopy({ tables, ...head }: Copy): Generator<Uint8Array, void> {
  const encoder = new TextEncoder();
  const unclosed = (fields: object): string => JSON.stringify(fields).slice(0, -1);
  let text = `${unclosed(head)},"tables":{`;
  for (const [index, [name, { rows, ...table }]] of Object.entries(tables).entries()) {
    text += `${index === 0 ? "" : ","}"${name}":${unclosed(table)},"rows":[`;
    for (const [number, row] of rows.entries()) {
      text += `${number === 0 ? "" : ","}${JSON.stringify(row)}`;
      if (text.length < CHUNK_CHARS) continue;
      yield encoder.encode(text);
      text = "";
    }
    text += "]}";
  }
  yield encoder.encode(`${text}}}`);
}

/** Reads the copy of the dataservice `name`. The caller must already have limited the size of the body. */
export async function parseCopy(body: ReadableStream<Uint8Array> | null, name: string): Promise<RpcResult<Copy>> {
  const parser = new StreamingJsonParser();
  let parsed: unknown;
  try {
    const decoder = new TextDecoder();
    for await (const bytes of body ?? []) parser.add(decoder.decode(bytes, { stream: true }));
    parsed = parser.end();
  } catch (error) {
    // The JSON parser's message may quote a secret.
    if (error instanceof SyntaxError)
      return refuse("invalid-request", "the whole body: it is not a copy in JSON: send what /docs describes");
    throw error;
  }
  const [issue] = zCopy.safeParse(parsed).error?.issues ?? [];
  const copy = parsed as Copy;
  if (issue) {
    const detail = `${issue.path.join(".") || "the whole body"}: it is not accepted: ${issue.message}`;
    return refuse("invalid-request", redactSecrets(detail).slice(0, 300));
  }
  if (copy.dataservice === name) return { ok: true, value: copy };
  return refuse("invalid-request", `dataservice: '${copy.dataservice}' is not '${name}': a copy keeps its name`);
}

/**
 * A streaming parser for JSON whose bulk is in arrays. It parses array elements as they arrive, and the rest at the
 * end. It throws a `SyntaxError` for invalid input.
 */
class StreamingJsonParser {
  /** The text outside of arrays. Each array is replaced by `[i]`, where `i` is its index in `#lists`. */
  #frame = "";
  readonly #lists: unknown[][] = [];
  /** Text that has been read, but is neither parsed nor in `#frame` yet. */
  #pending = "";
  /** The array that is being read, and the depth of its elements. */
  #open: { list: unknown[]; depth: number } | null = null;
  #depth = 0;
  #string: "outside" | "inside" | "escaped" = "outside";

  add(text: string): void {
    let from = 0;
    const takeUpTo = (at: number): string => {
      const taken = this.#pending + text.slice(from, at);
      [this.#pending, from] = ["", at + 1];
      return taken;
    };
    for (let at = 0; at < text.length; at += 1) {
      const char = text.charAt(at);
      if (this.#consumeStringChar(char)) continue;
      if ((char === "[" || char === "{") && (this.#depth += 1) > MAX_DEPTH) throw new SyntaxError("too deep");
      const open = this.#open;
      if (open === null && char === "[") {
        this.#open = { list: [], depth: this.#depth };
        this.#frame += `${takeUpTo(at)}[${this.#lists.push(this.#open.list) - 1}]`;
      } else if (open?.depth === this.#depth && (char === "]" || (char === "," && this.#pending !== ""))) {
        for (const element of JSON.parse(`[${takeUpTo(at)}]`) as unknown[]) open.list.push(element);
        if (char === "]") this.#open = null;
      }
      if (char === "]" || char === "}") this.#depth -= 1;
    }
    this.#pending += text.slice(from);
  }

  end(): unknown {
    if (this.#open) throw new SyntaxError("cut off");
    return JSON.parse(this.#frame + this.#pending, (_, value: unknown) =>
      Array.isArray(value) ? this.#lists[value[0] as number] : value,
    );
  }

  #consumeStringChar(char: string): boolean {
    const before = this.#string;
    if (before === "escaped") this.#string = "inside";
    else if (char === '"') this.#string = before === "inside" ? "outside" : "inside";
    else if (before === "inside" && char === "\\") this.#string = "escaped";
    return before !== "outside";
  }
}
