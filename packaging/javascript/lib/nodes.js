// HTTP to the nodes of a cluster. It does not use `fetch`, which ends a statement after five minutes and cannot tell whether it has sent one.
import http from "node:http";
import https from "node:https";

/** @typedef {{ status: number, headers: http.IncomingHttpHeaders, text: string }} Reply */
/** @typedef {Record<string, string>} Headers */

const CONNECT_MS = 2000;
// A statement may take minutes. So a node that is silent for this long is only asked whether it is alive, and has as long to answer.
const SILENCE_MS = 5000;
// A node closes a connection after 120 s.
const IDLE_MS = 50_000;
// The leader may be missing from the list, so searches have this distance.
const SEARCH_INTERVAL_MS = 3000;
const SEARCH_MS = 500;
export const PIPELINE = "/v3/pipeline";

/** One try has failed, and another may succeed. */
export class Failure extends Error {
  /** @param {string} why @param {{ mayHaveRun: boolean, isFrozen?: boolean, isLasting?: boolean, code?: string }} facts */
  constructor(why, facts) {
    super(why);
    this.facts = facts;
  }
}

export class Node {
  /** @param {URL} url @param {import("../index.js").FailoverOptions["tls"]} tls */
  constructor(url, tls) {
    this.url = url;
    this.protocol = url.protocol === "https:" ? https : http;
    this.agent = new this.protocol.Agent({ .../** @type {https.AgentOptions} */ (tls), keepAlive: true, timeout: IDLE_MS });
  }

  /**
   * Rejects with a Failure. Without a body, it sends a GET. Without `limitMs`, it waits for as long as the node is alive.
   * @param {string} path @param {Headers} headers @param {Buffer | undefined} body @param {number} [limitMs]
   * @returns {Promise<Reply>}
   */
  send(path, headers, body, limitMs) {
    return new Promise((resolve, reject) => {
      const request = this.protocol.request(this.url, { path, headers, method: body ? "POST" : "GET", agent: this.agent });
      let isConnected = false;
      /** @param {NodeJS.ErrnoException} error */
      const fail = ({ message, code }, isFrozen = false) => {
        const isLasting = !isConnected && /CERT|SSL|EPROTO|UNABLE_TO/.test(code ?? "");
        reject(new Failure(message || String(code), { mayHaveRun: isConnected, isFrozen, isLasting, code }));
        request.destroy();
      };
      if (limitMs !== undefined) {
        const limit = setTimeout(() => fail(new Error("it has not answered in time")), limitMs);
        request.on("close", () => clearTimeout(limit));
      }
      const onSilence = async () => {
        if (!isConnected) return fail(new Error("no connection could be made in time"));
        if (!body) return;
        const received = request.socket?.bytesRead;
        const isAlive = await this.isAlive();
        if (request.destroyed) return;
        if (isAlive || request.socket?.bytesRead !== received) request.socket?.setTimeout(SILENCE_MS);
        else fail(new Error("it does not answer"), true);
      };
      request.on("error", fail).on("socket", (socket) => {
        // The request itself would report only the first timeout.
        socket.on("timeout", onSilence);
        request.on("close", () => socket.off("timeout", onSilence));
        isConnected = request.reusedSocket;
        socket.setTimeout(isConnected ? SILENCE_MS : CONNECT_MS);
        if (isConnected) return;
        socket.once(this.protocol === https ? "secureConnect" : "connect", () => {
          isConnected = true;
          // Otherwise nothing would end the wait for a machine that has restarted.
          socket.setKeepAlive(true, SILENCE_MS).setTimeout(SILENCE_MS);
        });
      });
      request.on("response", (response) => {
        /** @type {Buffer[]} */
        const parts = [];
        response.on("error", fail).on("data", (part) => parts.push(part)).on("end", () => {
          resolve({ status: response.statusCode ?? 0, headers: response.headers, text: Buffer.concat(parts).toString() });
        });
      });
      request.end(body);
    });
  }

  /** A node that is stopping refuses connections, but still finishes its requests. */
  isAlive() {
    return this.send("/v3", {}, undefined, SILENCE_MS).then(() => true, (failure) => failure.facts.code === "ECONNREFUSED");
  }
}

/** @param {unknown} text @param {number} at */
function parseUrl(text, at) {
  const url = URL.parse(String(text));
  if (url && /^https?:$/.test(url.protocol) && url.href === `${url.origin}/`) return url;
  // The text may contain a password.
  throw new TypeError(`URL ${at + 1} of the list of nodes does not have the form http://HOST:PORT or https://HOST:PORT`);
}

export class Cluster {
  #nextSearch = 0;

  /** @param {Parameters<typeof import("../index.js").failover>[0]} urls @param {import("../index.js").FailoverOptions["tls"]} tls */
  constructor(urls, tls) {
    const list = typeof urls === "string" ? urls.split(",") : urls;
    if (!Array.isArray(list) || !list.length) throw new TypeError("failover() needs a list with the URLs of the nodes");
    this.nodes = list.map((url, at) => new Node(parseUrl(url, at), tls));
    if (tls && this.nodes.some((node) => node.protocol !== https)) throw new TypeError("the option tls needs URLs with https://");
    this.current = this.nodes[0];
  }

  /** Returns the node to try after this one has failed. Another request may have moved on already. @param {Node} node */
  leave(node) {
    const next = this.nodes[(this.nodes.indexOf(node) + 1) % this.nodes.length];
    if (this.current === node) this.current = next;
    return next;
  }

  /** Moves from a follower to the leader, in the background. @param {Node} node @param {Reply} reply @param {Headers} headers */
  seekLeader(node, reply, headers) {
    if (node !== this.current || roleIn(reply) !== "follower" || performance.now() < this.#nextSearch) return;
    this.#nextSearch = performance.now() + SEARCH_INTERVAL_MS;
    for (const other of this.nodes.filter((it) => it !== node)) {
      other.send(PIPELINE, headers, Buffer.from('{"requests":[{"type":"close"}]}'), SEARCH_MS).then((answer) => {
        if (roleIn(answer) === "leader" && this.current === node) this.current = other;
      }, () => {});
    }
  }
}

/** @param {Reply} reply */
function roleIn(reply) {
  return reply.headers["x-ferrolite-role"];
}
