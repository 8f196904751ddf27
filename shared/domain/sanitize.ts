/**
 * Escapes control and formatting characters. A server's error message or a name from the network must not be able to
 * move the cursor, change colours or forge another line.
 */
export function sanitize(text: string): string {
  return text.replaceAll(/[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu, (character) => {
    const hex = character.codePointAt(0)?.toString(16) ?? "";
    return `\\u${hex.padStart(4, "0")}`;
  });
}
