import assert from "node:assert/strict";
import { test } from "node:test";
import { Frames } from "../../src/serve/api/ui/stream.js";

test("server-sent events are parsed the same for every chunk size", () => {
  const text = ': alive\n\nevent: snapshot\nid: 7\ndata: {"a":1}\n\nevent: change\r\ndata: one\r\ndata: two\r\n\r\n';
  const expected = [
    { type: "snapshot", id: "7", data: '{"a":1}' },
    { type: "change", id: null, data: "one\ntwo" },
  ];

  for (let size = 1; size <= text.length; size += 1) {
    const frames = new Frames();
    const events = [];
    for (let at = 0; at < text.length; at += size) events.push(...frames.push(text.slice(at, at + size)));
    assert.deepEqual({ size, events }, { size, events: expected });
  }
});
