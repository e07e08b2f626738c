// Who the user is, what they may do, and how a request carries their password.

/**
 * @typedef {object} User
 * @property {string} name Empty until the node has accepted a password.
 * @property {string[] | null} permissions `null` on a node without users.
 * @property {string | null} authorization The header of a user of the console's own form.
 * @property {boolean} isBrowsers The browser has a password or a certificate for this node.
 */

/** It ends with the tab. */
const STORED = "authorization";

/** @type {Promise<User> | null} */
let known = null;
/** Shows the form, and says whether somebody has signed in. */
let ask = async () => false;

/** @param {() => Promise<boolean>} form */
export function onSignIn(form) {
  ask = form;
}

/**
 * @param {Pick<User, "authorization" | "isBrowsers">} sender
 * @param {string} path
 * @param {RequestInit} options
 */
function fetchAs({ authorization, isBrowsers }, path, options) {
  const headers = new Headers(options.headers);
  // With status 401, the browser would forget its password, and open its dialog.
  headers.set("X-Ferrolite-No-Challenge", "1");
  if (authorization) headers.set("Authorization", authorization);
  const credentials = isBrowsers ? "same-origin" : "omit";
  return fetch(`../${path}`, { ...options, headers, credentials });
}

/**
 * Whether the password or a permission is at fault. Other responses with status 403 have no reason.
 * @param {Response} response
 */
export const isRefusal = ({ status, headers }) =>
  status === 401 || (status === 403 && headers.has("X-Ferrolite-Reason"));

/**
 * @param {string | null} authorization
 * @returns {Promise<User>}
 */
async function identify(authorization) {
  const pageFor = (/** @type {boolean} */ isBrowsers) =>
    fetchAs({ authorization, isBrowsers }, "console/", { method: "HEAD", cache: "no-store" });
  const plain = await pageFor(false).catch(() => null);
  const isBrowsers = plain === null || (plain.status === 401 && !authorization);
  const page = isBrowsers ? await pageFor(true) : plain;
  if (page.status === 429) {
    const seconds = page.headers.get("Retry-After");
    throw new Error(`Too many wrong passwords. Try again in ${seconds} s.`);
  }
  if (!page.ok && !isRefusal(page)) throw new Error("The node does not answer.");
  const name = decodeURIComponent(page.headers.get("X-Ferrolite-User") ?? "");
  const permissions = page.headers.get("X-Ferrolite-Permissions")?.split(" ") ?? null;
  return { name, permissions, authorization, isBrowsers };
}

/** A stored password may have been changed since. */
async function identifyStored() {
  const found = await identify(sessionStorage.getItem(STORED));
  if (found.name || !found.authorization) return found;
  sessionStorage.removeItem(STORED);
  return identify(null);
}

export function user() {
  if (!known) {
    known = identifyStored();
    known.catch(() => (known = null));
  }
  return known;
}

/**
 * If that is not known, the request itself will tell.
 * @param {string} permission
 */
export async function may(permission) {
  const found = await user().catch(() => null);
  return found?.permissions?.includes(permission) ?? true;
}

/** @param {string} permission */
export const needs = (permission) => `This needs the permission ${permission}.`;

/**
 * Throws unless the node accepts the password.
 * @param {string} name
 * @param {string} password
 */
export async function signIn(name, password) {
  const bytes = new TextEncoder().encode(`${name}:${password}`);
  const authorization = `Basic ${btoa(String.fromCharCode(...bytes))}`;
  const found = await identify(authorization);
  if (!found.name) throw new Error("Wrong name or password.");
  sessionStorage.setItem(STORED, authorization);
  known = Promise.resolve(found);
  dispatchEvent(new Event("signin"));
}

export function signOut() {
  sessionStorage.removeItem(STORED);
  known = null;
  dispatchEvent(new Event("signout"));
}

/**
 * Sends a request as the user. If it is refused and nobody is signed in, the form asks for a
 * password, unless the request is `quiet`.
 * @param {string} path
 * @param {RequestInit & { quiet?: boolean }} options
 * @returns {Promise<Response>}
 */
export async function send(path, options) {
  const sender = await user();
  const response = await fetchAs(sender, path, options);
  if (!isRefusal(response) || options.quiet || sender.isBrowsers) return response;
  // The node may no longer accept the password.
  if (sender.name) known = null;
  const now = await user();
  const isOther = now.name ? now.authorization !== sender.authorization : await ask();
  return isOther ? send(path, options) : response;
}
