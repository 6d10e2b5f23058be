// Creates a container in Azurite: node azurite-container.mjs ENDPOINT CONTAINER ACCOUNT KEY
import { createHmac } from "node:crypto";

const [endpoint, container, account, key] = process.argv.slice(2);
const url = new URL(`${endpoint}/${container}?restype=container`);
const headers = { "x-ms-date": new Date().toUTCString(), "x-ms-version": "2023-11-03" };
// Shared Key signs eleven standard headers, of which this request has none.
const signed = [
  "PUT",
  ...Array(11).fill(""),
  ...Object.entries(headers).map(([name, value]) => `${name}:${value}`),
  `/${account}${url.pathname}`,
  "restype:container",
];
const signature = createHmac("sha256", Buffer.from(key, "base64")).update(signed.join("\n")).digest("base64");
headers.authorization = `SharedKey ${account}:${signature}`;
const response = await fetch(url, { method: "PUT", headers });
if (!response.ok) throw new Error(await response.text());
