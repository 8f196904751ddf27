/** Tokens and secrets in text: which text can be a token, and how secrets are removed before people read a text. */

/** Whether an HTTP header can carry the text as a token. Other text is no token, or holds more than the token. */
export function canBeToken(text: string): boolean {
  return /^[\x21-\x7e]+$/.test(text);
}

/** The remedy for text that cannot be a token. The text itself is not quoted. */
export const TOKEN_REMEDY = "give the token alone, without spaces, line breaks or other text around it";

/** Removes tokens and webhook secrets from a text. The kind of a token stays visible if the token shows it. */
export function withoutSecrets(text: string): string {
  return (
    text
      .replaceAll(/\brex_(operator|viewer|agent|join)_[\w.-]*[\w-]/g, "rex_$1_...")
      // The administrator's token, as a coordinator generates it.
      .replaceAll(/\b[0-9a-f]{48}\b/g, "...")
      .replaceAll(/\bwhsec_[\w+/=-]+/g, "whsec_...")
  );
}
