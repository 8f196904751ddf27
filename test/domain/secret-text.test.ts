/** Secrets that must not stand in a text for people. */
import { expect, it } from "vitest";
import { withoutSecrets } from "#shared/domain/secret-text.ts";

const tokenOf = (dataservice: string): string => `rex_operator_${dataservice}_0123456789ab_${"4eac".repeat(16)}`;

it.each(["alpha", "shop-1", "shop.example.com"])("the token of %s is removed, and the text around it stays", (name) => {
  const token = tokenOf(name);
  expect(withoutSecrets(`token: "${token}" is refused`)).toBe('token: "rex_operator_..." is refused');
  expect(withoutSecrets(`give another than ${token}, or ${token}.`)).toBe(
    "give another than rex_operator_..., or rex_operator_....",
  );
});

it("a token is removed whose dataservice was mistyped", () => {
  expect(withoutSecrets(tokenOf("shop..example.com"))).toBe("rex_operator_...");
});

it("so are the administrator's token and the secrets of webhooks", () => {
  expect(withoutSecrets(`${"0123abcd".repeat(6)} and whsec_${btoa("a secret of a webhook")}`)).toBe(
    "... and whsec_...",
  );
});
