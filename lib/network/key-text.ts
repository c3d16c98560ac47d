/**
 * What a private key looks like where it was passed by mistake, in the place of a path or an option: no message may repeat it. Does
 * not read keys.
 */

/** How PEM begins when all of it is in base64 once more, as in a Kubernetes secret. */
export const beginInBase64 = Buffer.from('-----BEGIN').toString('base64').slice(0, 12)

/** PEM; DER in base64; hexadecimal; a JWK. */
const keyBeginning = /-----BEGIN|(?<![A-Za-z0-9])M[A-I][A-Za-z0-9+/]{60}|(?<![0-9A-Fa-f])30[0-9A-Fa-f]{90}|"kty"\s*:/

export const mayHoldKey = (text: string): boolean => keyBeginning.test(text) || text.includes(beginInBase64)
