import assert from "node:assert/strict";
import { test } from "node:test";
import { byName, bytes, duration, endpoint, figure, reason, shortTime } from "../../src/serve/api/ui/format.js";

test("a check's output is shown with its result first", () => {
  assert.equal(
    reason('HTTP GET http://h:1/a: 503 Service Unavailable Output: {"a":1,\n"b":2}'),
    '503 Service Unavailable: {"a":1, "b":2} (GET http://h:1/a)',
  );
  assert.equal(reason("HTTP HEAD http://h/: 500 Oh Output: "), "500 Oh (HEAD http://h/)");
  assert.equal(reason('Get "http://h/": connection refused'), 'connection refused (Get "http://h/")');
  assert.equal(reason("TTL expired"), "TTL expired");
});

test("a check's long output keeps its end", () => {
  assert.match(reason(`${"ok ".repeat(300)}disk full`), /disk full$/);
});

test("an unreachable agent is shown as a failed host", () => {
  assert.equal(reason("Agent not live or unreachable"), "host failed");
});

test("numbers are short, and have a fitting unit", () => {
  assert.equal(duration(59.9), "59 s");
  assert.equal(duration(7300), "2 h");
  assert.equal(duration(null), "–");
  assert.equal(shortTime(0.00018), "180 µs");
  assert.equal(shortTime(0.0024), "2.4 ms");
  assert.equal(bytes(1500), "1.5 kB");
  assert.equal(figure(0.04), "0.0");
});

test("an IPv6 endpoint has brackets", () => {
  assert.equal(endpoint("::1", 80), "[::1]:80");
});

test("names sort by the value of their numbers, ignoring case", () => {
  assert.deepEqual(["web-10", "web-2", "Web-1"].sort(byName), ["Web-1", "web-2", "web-10"]);
});
