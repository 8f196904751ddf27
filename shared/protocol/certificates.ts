/** The HTTP API's schemas for the dataservice's CA, which signs the certificates of its connectors. */
import * as z from "zod";

export const MAX_CERTIFICATE_NAMES = 100;
export const CERTIFICATE_NAME_RULE = "a host name or an IP address, without a port or a wildcard";

const HOST_NAME = /^(?=.{1,253}$)(?:[\w-]{1,63}\.)*(?!\d+$)[\w-]{1,63}$/;
const zAddress = z.union([z.ipv4(), z.ipv6()]);

export function isCertificateName(text: string): boolean {
  return HOST_NAME.test(text) || (/^[\da-f:.]+$/i.test(text) && zAddress.safeParse(text).success);
}

/** `POST /v1/dataservices/{s}/hosts/{host}/certificate` */
export const zCertificateRequest = z.strictObject({
  publicKey: z.base64().max(200).describe("a P-256 key as SubjectPublicKeyInfo: DER, in base64"),
  names: z
    .array(z.string().refine(isCertificateName, `must be ${CERTIFICATE_NAME_RULE}`))
    .min(1)
    .max(MAX_CERTIFICATE_NAMES)
    .describe("the names and addresses by which clients reach the connector"),
});

export const zCertificate = z.object({ certificate: z.string().describe("PEM") });

/** `GET /v1/dataservices/{s}/ca` */
export const zAuthorityCertificate = zCertificate.extend({
  fingerprint: z.string().describe("its SHA-256, as 64 hexadecimal digits"),
});

export type CertificateRequest = z.output<typeof zCertificateRequest>;
export type AuthorityCertificate = z.output<typeof zAuthorityCertificate>;
