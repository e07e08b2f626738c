// Takes a database or a script for `/db/load` out of a gzip or zip file.

const ENTRY = 0x02014b50;
const END = 0x06054b50;
const ENTRY_BYTES = 46;
const LOCAL_BYTES = 30;
const DEFLATED = 8;

/**
 * `{ name, size, isDatabase, start, parts(), whole() }`. `start` has the first bytes, and `whole` is
 * for the node. Of a zip file, the largest file in it is taken.
 */
export async function openFile(file) {
  let [name, content, format] = [file.name, file, null];
  const start = new DataView(await file.slice(0, 4).arrayBuffer());
  if (start.byteLength === 4 && start.getUint16(0) === 0x1f8b) format = "gzip";
  if (start.byteLength === 4 && start.getUint32(0) === 0x504b0304)
    ({ name, content, format } = await largestEntry(file));
  const opened = {
    name: name
      .split("/")
      .pop()
      .replace(/\.(gz|zip)$/i, ""),
    size: content.size,
    isDatabase: false,
    start: new Uint8Array(),
    parts: () => partsOf(unpacked(content, format)),
    // The node unpacks a compressed database itself.
    whole: () =>
      format === null || (format === "gzip" && opened.isDatabase)
        ? content
        : new Response(unpacked(content, format)).blob(),
  };
  for await (const part of opened.parts()) {
    opened.isDatabase = new TextDecoder().decode(part.subarray(0, 15)) === "SQLite format 3";
    opened.start = part.subarray(0, 65536);
    break;
  }
  return opened;
}

function unpacked(content, format) {
  const stream = content.stream();
  return format ? stream.pipeThrough(new DecompressionStream(format)) : stream;
}

async function* partsOf(stream) {
  const reader = stream.getReader();
  try {
    for (let part = await reader.read(); !part.done; part = await reader.read()) yield part.value;
  } finally {
    reader.cancel().catch(() => {});
  }
}

/** The list of files is at the end of a zip file. */
async function largestEntry(file) {
  const tail = new DataView(await file.slice(-66000).arrayBuffer());
  let end = tail.byteLength - 22;
  while (end >= 0 && tail.getUint32(end, true) !== END) end -= 1;
  if (end < 0) throw new Error(`${file.name} is damaged: its list of files is missing.`);
  const from = tail.getUint32(end + 16, true);
  const list = new DataView(
    await file.slice(from, from + tail.getUint32(end + 12, true)).arrayBuffer(),
  );
  const entries = [];
  for (let at = 0; at + ENTRY_BYTES <= list.byteLength && list.getUint32(at, true) === ENTRY;) {
    const nameBytes = list.getUint16(at + 28, true);
    entries.push({
      name: new TextDecoder().decode(new Uint8Array(list.buffer, at + ENTRY_BYTES, nameBytes)),
      method: list.getUint16(at + 10, true),
      packed: list.getUint32(at + 20, true),
      size: list.getUint32(at + 24, true),
      offset: list.getUint32(at + 42, true),
    });
    at += ENTRY_BYTES + nameBytes + list.getUint16(at + 30, true) + list.getUint16(at + 32, true);
  }
  if (entries.length === 0) throw new Error(`${file.name} is empty.`);
  const { name, method, packed, offset } = entries.reduce((best, entry) =>
    entry.size > best.size ? entry : best,
  );
  const local = new DataView(await file.slice(offset, offset + LOCAL_BYTES).arrayBuffer());
  const begin = offset + LOCAL_BYTES + local.getUint16(26, true) + local.getUint16(28, true);
  return {
    name,
    content: file.slice(begin, begin + packed),
    format: method === DEFLATED ? "deflate-raw" : null,
  };
}
