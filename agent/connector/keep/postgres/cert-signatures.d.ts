/** A part of node-postgres, which exports it without types. */
declare module "pg/lib/crypto/cert-signatures.js" {
  namespace signatures {
    /** A name such as `SHA-256`. Throws for a signature that it does not know. */
    function signatureAlgorithmHashFromCertificate(certificate: Buffer): string;
  }
  export default signatures;
}
