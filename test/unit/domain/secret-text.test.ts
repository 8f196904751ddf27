/** Secrets that must not stand in a text for people. */
import { expect, it } from "vitest";
import { redactPasswords, redactSecrets } from "#shared/domain/secret-text.ts";

const tokenOf = (dataservice: string): string => `rex_operator_${dataservice}_0123456789ab_${"4eac".repeat(16)}`;

it.each(["alpha", "shop-1", "shop.example.com"])(
  "a token of the dataservice %s is masked in a message, and the text around it stays",
  (name) => {
    const token = tokenOf(name);
    expect(redactSecrets(`token: "${token}" is refused`)).toBe('token: "rex_operator_..." is refused');
    expect(redactSecrets(`give another than ${token}, or ${token}.`)).toBe(
      "give another than rex_operator_..., or rex_operator_....",
    );
  },
);

it("a token is removed even if its dataservice name is mistyped", () => {
  expect(redactSecrets(tokenOf("shop..example.com"))).toBe("rex_operator_...");
});

it("the admin token and webhook secrets are redacted from a text", () => {
  expect(redactSecrets(`${"0123abcd".repeat(6)} and whsec_${btoa("a secret of a webhook")}`)).toBe("... and whsec_...");
});

it.each([
  "password: X",
  "db_password:X",
  '{"password": X }',
  "mysqldump -uroot -pX app",
  "mariadb-backup --password X --backup",
  "--repo1-s3-key-secret=X",
  "PGPASSWORD=X psql",
  "password = X",
  "sshpass -p X ssh",
  "curl -u me:X https://store",
  "Authorization: Bearer X",
  "https://me:X@store/a",
])("the password in a tool's output `%s` is masked", (line) => {
  expect(redactPasswords(line.replace("X", "s3@cr/et"))).toBe(line.replace("X", "***"));
});

it("a quoted password is masked whole", () => {
  expect(redactPasswords(`-p'a b' IDENTIFIED BY 'c d' password: "e f" g`)).toBe(
    "-p*** IDENTIFIED BY *** password: *** g",
  );
});

it.each([
  "Access denied for user 'a'@'b' (using password: YES)",
  'FATAL: password authentication failed for user "a"',
  "pg_basebackup -h db1 -p 5432 --no-password --progress",
  "fe_sendauth: no password supplied",
])("a tool's output `%s`, which has no password, is unchanged", (line) => {
  expect(redactPasswords(line)).toBe(line);
});
